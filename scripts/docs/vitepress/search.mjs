// The options of MiniSearch. VitePress sends the source text of these functions to the browser, so
// they cannot use anything outside of themselves.

export const miniSearch = {
  options: {
    tokenize: (text, field) => {
      const word = /\w+(?:-\w+)*/g;
      // The index has "two-phase" and its parts. A query has only the whole, and finds no "two".
      if (field) {
        return (text.match(word) ?? []).flatMap((one) => [...new Set([one, ...one.split(/[-_]/)])]);
      }
      // The pages have other words for these common queries.
      const query = text
        .replace(/time to live/i, 'ttl expiry')
        .replace(/get(?:ting)? started|quick ?start|tutorial/i, 'install first')
        .replace(/\bram\b/i, 'memory')
        .replace(/performance/i, '$& benchmarks');
      return query.match(word) ?? [];
    },
    // Drops the filler words of questions, and the s of a plural.
    processTerm: (term) =>
      /^(?:an?|and|are|can|do|does|for|how|i|in|is|it|much|my|of|on|the|to|what|with)$/i.test(term)
        ? null
        : term.toLowerCase().replace(/(?<=\w{2}[^s])s$/, ''),
  },
  searchOptions: {
    boost: { title: 4, text: 2, titles: 1 },
    fuzzy: (term) => term.length > 5 && 1,
    // Short sections score highest, so members of the API and decisions would precede the guides.
    boostDocument: (id) =>
      /^\/(?:api|decisions|project)\//.test(id) ? 0.4 : id.startsWith('/internals/') ? 0.5 : 1,
  },
};

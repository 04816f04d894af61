// Lets the search box of the site take questions and options. Runs in the browser.
/* global document, HTMLInputElement */

// TypeDoc searches for each word as a substring, so "a" would match every page. It also passes
// punctuation on to lunr, for which it is query syntax. It has no option for either.
const STOP_WORDS = /^(a|an|and|are|can|do|does|for|how|i|in|is|it|my|of|on|the|to|what|with)$/i;

const box = document.getElementById('tsd-search-input');
const typed = Object.getOwnPropertyDescriptor(HTMLInputElement.prototype, 'value');
Object.defineProperty(box, 'value', {
  ...typed,
  get() {
    const text = typed.get.call(box);
    const words = text.match(/[\w.]+/g) ?? [];
    const meaningful = words.filter((word) => !STOP_WORDS.test(word));
    // TypeDoc selects the former query by its length.
    return (meaningful.length > 0 ? meaningful : words).join(' ').padEnd(text.length);
  },
});

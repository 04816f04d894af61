// site.mjs copies this folder beside the pages, and writes sidebar.json.
import { markdown } from './markdown.mjs';
import { miniSearch } from './search.mjs';
import sidebar from './sidebar.json';

export default {
  title: 'kvs',
  description: 'A replicated key-value store for Node.js services',
  head: [['link', { rel: 'icon', href: '/icon.svg' }]],
  cleanUrls: true,
  metaChunk: true,
  markdown,
  // The search index is one large file, which the browser loads at the first search.
  vite: { build: { chunkSizeWarningLimit: 2000 } },
  themeConfig: {
    logo: { src: '/icon.svg', alt: '' },
    nav: [
      { text: 'Guide', link: '/overview' },
      { text: 'Tour', link: '/tour' },
      { text: 'API', link: '/api/', activeMatch: '^/api/' },
      { text: 'Benchmarks', link: '/benchmarks' },
    ],
    sidebar,
    outline: [2, 3],
    search: { provider: 'local', options: { detailedView: true, miniSearch } },
  },
};

// Serves a built site on the loopback interface. `vitepress serve` would listen on all of them.
//
//   node scripts/docs/serve.mjs [DIRECTORY [PORT]]    default: site, 4173 or the next free port
import { resolve } from 'node:path';
import process from 'node:process';

import { preview } from 'vite';

const [directory = 'site', port = '4173'] = process.argv.slice(2);
const { resolvedUrls } = await preview({
  root: import.meta.dirname,
  appType: 'mpa',
  build: { outDir: resolve(directory) },
  preview: { host: '127.0.0.1', port: Number(port) },
});
process.stdout.write(`The documentation is at ${resolvedUrls.local[0]}\n`);

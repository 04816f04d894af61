// Preloaded into processes: every name that ends in `.test` has the records 127.0.0.2 to 127.0.0.4.
import dns from 'node:dns/promises';
import { syncBuiltinESMExports } from 'node:module';

const { lookup } = dns;
const records = [2, 3, 4].map((last) => ({ address: `127.0.0.${last}`, family: 4 }));

dns.lookup = (host, options) => {
  if (!host.endsWith('.test')) return lookup(host, options);
  return Promise.resolve(options?.all === true ? records : records[0]);
};
syncBuiltinESMExports();

// Preloaded into processes: every name that ends in `.test` has the records 127.0.0.2 to 127.0.0.4.
import dns from 'node:dns';
import process from 'node:process';

const { lookup } = dns;
const records = [2, 3, 4].map((last) => ({ address: `127.0.0.${last}`, family: 4 }));

dns.lookup = (host, ...rest) => {
  if (host.endsWith('.test')) process.nextTick(rest.at(-1), null, records);
  else lookup(host, ...rest);
};

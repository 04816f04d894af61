// Ranges that are taken from the store into memory.
import { expect, jest, test } from '@jest/globals';

import { asked, keysOf, ordered, put, read, transaction } from './namespace.js';

test('reads of one range share its load, and get the writes that came before them', () => {
  const cluster = ordered();
  cluster.run(1, asked(transaction([put('a', '1')])));
  const node = cluster.node(1);
  const scans = jest.spyOn(node, 'scan').mockImplementation(() => undefined);
  cluster.submit(1, asked(read()));
  const page = node.store.scan({ ...scans.mock.calls[0]![1], buckets: [0], records: 256 });
  cluster.run(1, asked(transaction([put('b', '1')])));
  const requests = Array.from({ length: 100 }, () => cluster.submit(1, asked(read())));
  const held = scans.mock.calls.slice();
  expect(held).toHaveLength(1);
  scans.mockRestore();
  // The page is older than the second write.
  jest.spyOn(node.store, 'page').mockReturnValueOnce(page);
  node.scan(...held[0]!);
  cluster.settle();
  for (const request of requests) expect(keysOf(cluster.results.get(request))).toEqual(['a', 'b']);
});

import { expect, jest, test } from '@jest/globals';

import type { View } from '../../src/core/view/view.js';
import { PeerNetwork } from '../../src/server/peer-network.js';
import { PEER_METHODS, type PeerHandlers } from '../../src/transport/methods.js';
import { PLAIN } from '../../src/transport/security/credentials.js';
import { type PeerSink, servePeer } from '../../src/transport/streams/peer-link.js';
import { listen, undo, until } from '../transport/support.js';

test('a link to a server is closed when it is unused, and opened again for a message', async () => {
  let received = 0;
  const sink: PeerSink = {
    clusterId: 'c',
    self: 2,
    streams: new Map(),
    certificateOf: () => '',
    receive: () => void (received += 1),
  };
  const peer: Pick<PeerHandlers, 'send'> = { send: (call, done) => servePeer(call, done, sink) };
  const address = await listen((listener) => listener.addService(PEER_METHODS, peer));
  const view = { epoch: 0, members: new Map([[2, { address }]]) } as unknown as View;
  const intervals = jest.spyOn(globalThis, 'setInterval');
  const sender = { clusterId: 'c', from: 1, incarnation: 1 };
  const network = new PeerNetwork(
    sender,
    () => view,
    () => undefined,
    PLAIN,
  );
  undo.push(() => network.close());
  const sweep = intervals.mock.calls[0]![0] as () => void;
  intervals.mockRestore();
  const deliver = (): Promise<void> => {
    received = 0;
    return until(() => {
      network.send(2, { type: 'pulse', sentMs: 0 });
      network.flush();
      return received > 0;
    });
  };
  await deliver();
  const stream = sink.streams.get(1);
  sweep();
  await deliver();
  expect(sink.streams.get(1)).toBe(stream);
  sweep();
  sweep();
  await until(() => sink.streams.size === 0);
  await deliver();
  expect(sink.streams.size).toBe(1);
});

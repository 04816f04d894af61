// How a client explains the failure of a call.
import { expect, test } from '@jest/globals';

import { causeOf } from '../../src/client/causes.js';
import { NO_ANSWER, NOT_SERVED } from '../../src/transport/grpc/call-error.js';

test.each([
  [NO_ANSWER, false, 'no answer from a:1'],
  [`view leader: ${NO_ANSWER}`, true, 'no answer from the view leader'],
  ['connect ECONNREFUSED 10.0.0.1:1', false, 'connection refused at a:1'],
  ['view leader: connect ECONNREFUSED 10.0.0.2:2', true, 'connection refused at 10.0.0.2:2'],
  [NOT_SERVED, false, 'a:1 is not a kvs process'],
  ['unknown service kvs.v1.KeyValueService', false, 'a:1 is not a kvs process'],
  [
    'The server does not implement the method /kvs.v1.KeyValueService/Get',
    false,
    'a:1 is not a kvs process',
  ],
  ['/kvs.v1.KeyValueService/Get is not served here', false, 'a:1 is a view leader, not a server'],
])('"%s" (relayed: %s) is explained, with a hint', (details, isRelayed, what) => {
  expect(causeOf(details, 'a:1', false, isRelayed)).toEqual({
    what,
    hint: expect.stringMatching(/./),
  });
});

test('any other failure keeps its words, after the address', () => {
  const details = 'this is the HTTP port of a kvs server; its port for clients is a:2';
  expect(causeOf(details, 'a:1')).toEqual({ what: `a:1: ${details}`, hint: '' });
});

import { expect, test } from '@jest/globals';

import { ETCD_VERSION } from '../../../src/server/etcd/settings.js';

test('the reported version is one of 3.5 that kubeadm 1.34 accepts', () => {
  expect(Number(/^3\.5\.(\d+)$/.exec(ETCD_VERSION)?.[1])).toBeGreaterThanOrEqual(24);
});

// The upstream suite of Keyv 5, for vitest.
import keyvTestSuite, { keyvIteratorTests } from '@keyv/test-suite';
import { connect } from '@kvsdb/client';
import { keyvStore } from '@kvsdb/client/keyv';
import Keyv from 'keyv';
import * as vitest from 'vitest';

const kvs = await connect({ timeoutMs: 60_000 });
vitest.afterAll(() => kvs.close());
// Some tests let a value expire after 1 s, which must not include the time to connect to servers.
await kvs.count();

const store = () => keyvStore(kvs);
keyvTestSuite(vitest, Keyv, store);
keyvIteratorTests(vitest, Keyv, store);

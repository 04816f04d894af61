// The script exits without `close`, but only after its calls.
import { connect } from '@kvsdb/client';

const kvs = (await connect({ timeoutMs: 60_000 })).unref();
await kvs.admin.namespaces.list();
void kvs.set('unref', 'ok').then(async () => console.log((await kvs.text().get('unref')).value));

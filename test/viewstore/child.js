// A process to be killed: appends one epoch after the other, and prints each once it is durable.
import process from 'node:process';

const built = new URL('../../dist/', import.meta.url);
const { LocalViewStore } = await import(new URL('viewstore/local.js', built));
const { MemberState, NO_VIEW, tableOf } = await import(new URL('core/view/view.js', built));

const member = {
  ordinal: 1,
  id: 'id',
  address: 'host:1',
  zone: '',
  machine: '',
  weight: 1,
  incarnation: 1,
};
const row = { replicas: [1], target: [1], floor: 1, founded: 0, before: [], ending: null };
const first = {
  ...NO_VIEW,
  clusterId: 'cluster',
  parameters: { ...NO_VIEW.parameters, bucketCount: 64 },
  members: new Map([
    [
      1,
      {
        ...member,
        state: MemberState.Up,
        drained: false,
        shard: 0,
        pinned: false,
        givenUp: 0,
        certificate: '',
      },
    ],
  ]),
};

const store = await LocalViewStore.open(process.argv[2]);
const { epoch: last } = (await store.load()) ?? first;
for (let epoch = last + 1; ; epoch += 1) {
  const logs = Array.from({ length: 64 }, (_, bucket) => {
    return { ...row, log: 100 + bucket, buckets: [bucket], epoch };
  });
  await store.append({ ...first, epoch, ...tableOf(logs) });
  process.stdout.write(`${epoch}\n`);
}

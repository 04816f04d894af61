// A process to be killed: stores one number after the other, and prints each once it is durable.
import { Buffer } from 'node:buffer';
import process from 'node:process';

const { LocalViewStore } = await import(new URL('../../dist/viewstore/local.js', import.meta.url));

const store = await LocalViewStore.open(process.argv[2]);
const found = await store.read();
let version = found?.version ?? null;
for (let epoch = Number.parseInt(found?.bytes ?? '0', 10) + 1; ; epoch += 1) {
  version = await store.write(version, Buffer.from(`${epoch} `.repeat(500)));
  process.stdout.write(`${epoch}\n`);
}

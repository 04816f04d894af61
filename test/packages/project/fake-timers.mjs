// Arguments: `sinon` or `node:test`, and whether its fakes come `before` or `after` the import.
import { mock } from 'node:test';

import sinon from 'sinon';

import scenario from './scenario.cjs';

const [library, when] = process.argv.slice(2);

/** Fakes all that the library can fake. Returns the function that undoes it. */
function fake() {
  if (library === 'sinon') return sinon.useFakeTimers().restore;
  mock.timers.enable();
  return () => mock.timers.reset();
}

let restore = when === 'before' ? fake() : null;
const client = await import('@kvsdb/client');
restore ??= fake();
// Clients of a process share their connections, so this one would pass a damaged one on.
const first = await client.connect({ timeoutMs: 60_000 });
await first.set('fake', 'timers');
await scenario(client);
const open = first.get('fake');
restore();
await open;
console.log(await scenario(client));
await first.close();

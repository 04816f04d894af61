// All connections of a process resolve names here (docs/decisions/0043).
import dns from 'node:dns';
import { isIP, type LookupFunction } from 'node:net';
import { hostname, networkInterfaces } from 'node:os';

import { clock } from '../runtime/clock.js';
import { perProcess } from '../runtime/this-process.js';
import { isLoopback } from './address.js';

/** After this time without an answer, the former records of a name are used, ms. */
const LOOKUP_MS = 100;
/** Beyond this number, the name that was not used for the longest time is forgotten. */
const MOST_NAMES = 4096;
/** The address that Debian and Ubuntu give a machine's own name in `/etc/hosts`. */
const DEBIAN_SELF = '127.0.1.1';

interface Name {
  /** The IP addresses of the last successful lookup. */
  records: readonly string[];
  /** See `isOwnName`. */
  isOwn: boolean;
  /** Records that led to no answer, the latest one last. */
  silent: readonly string[];
  /** Set while the system looks the name up. A lookup that hangs blocks a thread, so it is one. */
  result: Promise<readonly string[]> | null;
}

const names = perProcess(() => new Map<string, Name>());

/**
 * Returns the IP addresses of a host. If the lookup fails or is late, they are those of the last
 * one, because the DNS server may have been on the machine that is gone. Rejects if there was none.
 */
export async function resolveName(host: string): Promise<readonly string[]> {
  if (isIP(host) !== 0) return [host];
  const all = names();
  const name = all.get(host) ?? { records: [], isOwn: false, silent: [], result: null };
  all.delete(host);
  all.set(host, name);
  if (all.size > MOST_NAMES) all.delete(all.keys().next().value!);
  const records = await (name.result ??= lookUp(host, name));
  return records.toSorted((left, right) => name.silent.indexOf(left) - name.silent.indexOf(right));
}

/**
 * True for the name of this machine if it resolves only to loopback here. Other machines resolve it
 * to another address, so it stands for all addresses of this machine.
 */
export async function isOwnName(host: string): Promise<boolean> {
  await resolveName(host).catch(() => undefined);
  return names().get(host)?.isOwn === true;
}

/** Returns the addresses of this machine to which other machines can connect. */
export function externalHosts(): string[] {
  try {
    return Object.values(networkInterfaces())
      .flatMap((some = []) => some)
      .filter(({ internal, scopeid }) => !internal && !scopeid)
      .map(({ address }) => address);
  } catch {
    // A sandbox may forbid the netlink socket.
    return [];
  }
}

/** Lets later connections try this record last. The machine of a frozen server still accepts. */
export function demoteRecord(host: string, record: string | undefined): void {
  const name = names().get(host);
  if (name === undefined || record === undefined) return;
  const others = name.silent.filter((one) => one !== record && name.records.includes(one));
  name.silent = [...others, record];
}

/** `resolveName` as the option `lookup` of a socket. */
export const lookup: LookupFunction = (host, { all }, done) => {
  const report = (records: readonly string[]): void => {
    const found = records.map((address) => ({ address, family: isIP(address) }));
    if (all === true) done(null, found);
    else done(null, found[0]!.address, found[0]!.family);
  };
  const fail = (error: Error): void => done(error, '');
  resolveName(host).then(report, fail);
};

function lookUp(host: string, name: Name): Promise<readonly string[]> {
  const found = new Promise<dns.LookupAddress[]>((resolve, reject) => {
    // The hint of `net.connect`: only the families of which this machine has an address.
    const hints = process.platform === 'win32' ? 0 : dns.ADDRCONFIG;
    dns.lookup(host, { all: true, hints }, (error, all) => (error ? reject(error) : resolve(all)));
  });
  const fresh = found
    .then((all) => {
      const records = all.map(({ address }) => address);
      name.isOwn = namesThisMachine(host, records);
      const more = name.isOwn ? ['127.0.0.1', ...externalHosts()] : [];
      return (name.records = [...new Set([...records, ...more])]);
    })
    .finally(() => (name.result = null));
  if (name.records.length === 0) return fresh;
  return new Promise((resolve) => {
    const end = (): void => {
      clock.clear(timer);
      resolve(name.records);
    };
    const timer = clock.setTimeout(end, LOOKUP_MS);
    fresh.then(end, end);
  });
}

function namesThisMachine(host: string, records: readonly string[]): boolean {
  const [label] = host.toLowerCase().split('.');
  if (label === 'localhost' || !records.every(isLoopback)) return false;
  return records.includes(DEBIAN_SELF) || label === hostname().toLowerCase().split('.')[0];
}

import { BOOT_PREFIX } from './failure-domains.js';

/** Most host names in the name of one machine, whose containers may each have their own. */
const MOST_HOSTS = 3;

interface Process {
  readonly machine: string;
  readonly address: string;
  readonly launch?: { readonly host?: string | undefined } | undefined;
}

/**
 * Returns a function for the name of a machine in output. A machine without `--machine` is
 * identified by its boot id, which people do not know, so it goes by the host names of its
 * processes.
 */
export function machineNames(processes: Iterable<Process>): (machine: string) => string {
  const hosts = new Map<string, Set<string>>();
  for (const { machine, address, launch } of processes) {
    if (!machine.startsWith(BOOT_PREFIX)) continue;
    const host = launch?.host ?? address.replace(/:\d+$/, '');
    hosts.getOrInsertComputed(machine, () => new Set()).add(host);
  }
  const names = new Map(
    Array.from(hosts, ([machine, all]) => {
      const shown = Array.from(all).toSorted().slice(0, MOST_HOSTS);
      return [machine, shown.join('+') + (all.size > MOST_HOSTS ? '+…' : '')];
    }),
  );
  return (machine) => {
    const name = names.get(machine) ?? machine;
    // Clones of a virtual machine may share a host name.
    const isShared = names.entries().some(([other, one]) => other !== machine && one === name);
    return isShared && name !== machine ? `${name}/${machine}` : name;
  };
}

import { commandText } from '../common/advice.js';
import { ascending, type Ordinal } from '../common/ids.js';
import type { Member } from '../view/view.js';

/** Most servers of one text that get an address, so that long lists stay readable. */
const ADDRESSED = 8;
/** Most items that a list names. */
export const NAMED = 5;

export type Members = ReadonlyMap<Ordinal, Pick<Member, 'address' | 'launch'>>;

/** Writes the servers and the commands of one text. */
export class Words {
  /** The commands that the text advises, as argument lists. */
  readonly commands: string[][] = [];
  private readonly named = new Set<Ordinal>();

  constructor(readonly members: Members) {}

  /** Returns `3 (10.0.0.3:7401)` for the first mention of a server, and then `3`. */
  readonly number = (server: Ordinal): string => {
    const isFirst = !this.named.has(server) && this.named.add(server).size <= ADDRESSED;
    const address = isFirst ? this.members.get(server)?.address : undefined;
    return address === undefined ? String(server) : `${server} (${address})`;
  };

  server(server: Ordinal): string {
    return `server ${this.number(server)}`;
  }

  /** Returns the address of a server, which its later mentions then omit. */
  address(server: Ordinal): string {
    this.named.add(server);
    return this.members.get(server)?.address ?? '';
  }

  list(servers: readonly Ordinal[]): string {
    return servers.map(this.number).join(', ');
  }

  /** Returns `server 1` or `servers 1, 2, 3, 4, 5 and 9 more`. */
  servers(servers: readonly Ordinal[]): string {
    const all = ascending(servers);
    const more = all.length > NAMED ? ` and ${all.length - NAMED} more` : '';
    return `server${all.length > 1 ? 's' : ''} ${this.list(all.slice(0, NAMED))}${more}`;
  }

  /** Advises a command. `fixed`: its beginning, which is split at spaces. */
  run(fixed: string, ...words: readonly (string | number)[]): string {
    this.commands.push([...fixed.split(' '), ...words.map(String)]);
    return commandText(fixed, ...words.map(String));
  }
}

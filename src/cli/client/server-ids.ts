import { MemberState } from '../../core/view/view.js';
import type { GetStatusResponse } from '../../wire/gen/kvs/v1/leader.js';
import type { Session } from './session.js';

/**
 * Returns the ids of servers that the user names by number, id or address, as `members` shows them.
 * Unknown names are returned unchanged, so that the view leader refuses them.
 */
export async function serverIds(session: Session, names: readonly string[]): Promise<string[]> {
  return idsIn(await session.surroundings.status(session.target), names);
}

/** Like `serverIds`, for a status that is at hand. */
export function idsIn({ members }: GetStatusResponse, names: readonly string[]): string[] {
  const servers = members.flatMap(({ member }) => member ?? []);
  return names.map((name) => {
    const known = servers.filter(
      ({ id, ordinal, address }) => id === name || String(ordinal) === name || address === name,
    );
    // Several servers may have used the address. The one that runs is meant, or else the newest.
    return (known.findLast(({ state }) => state === MemberState.Up) ?? known.at(-1))?.id ?? name;
  });
}

/** A server that the user has named. */
export interface NamedServer {
  readonly id: string;
  readonly server: number | undefined;
  /** Its name in output: "server 3". */
  readonly who: string;
  /** Returns the number of the server with an id. */
  readonly numberOf: (id: string) => number | undefined;
}

export function numbersIn({ members }: GetStatusResponse): NamedServer['numberOf'] {
  return (id) => members.find(({ member }) => member?.id === id)?.member?.ordinal;
}

export async function serverNamed(session: Session, name: string): Promise<NamedServer> {
  const status = await session.surroundings.status(session.target);
  const [id = name] = idsIn(status, [name]);
  const numberOf = numbersIn(status);
  const server = numberOf(id);
  return { id, server, who: `server ${server ?? id}`, numberOf };
}

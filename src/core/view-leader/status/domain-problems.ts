import type { Problem } from '../../reports/problem.js';
import { byDomain, crowdingOf, type FailureDomains } from '../../view/failure-domains.js';
import { candidates, type LogRow, type Member, type View } from '../../view/view.js';
import { machineNames } from '../../view/machine-names.js';
import { Mode } from '../../view/namespace.js';
import { Spread } from '../../placement/spread.js';

const LOOPBACK = /^(127\.|localhost:|\[::1\]:)/;

type Kind = keyof FailureDomains;

/** Effect of the loss of one domain on a log, the worst first. */
const RISKS = ['all-copies', 'writes', 'several-copies'] as const;
type Risk = (typeof RISKS)[number];

/** The logs that run the same risk, and the domains whose loss causes it. */
interface Finding {
  readonly domains: Set<string>;
  buckets: number;
  /** True if the present servers allow a better spread for one of the logs. */
  isAvoidable: boolean;
  /** Most copies that one of the logs has. */
  copies: number;
}

/**
 * Finds where the loss of one zone or machine loses data, stops the cluster, or takes several
 * copies (H3). `leaders`: the live view leaders.
 *
 * One machine that only its own processes can reach is no problem, unless its servers name
 * several zones. Nor is the one zone of servers that name none.
 */
export function domainProblems(view: View, leaders: readonly FailureDomains[]): Problem[] {
  const used = new Set(Array.from(view.logs.values(), copiesOf).flat());
  const holders = Array.from(view.members.values()).filter(({ ordinal }) => used.has(ordinal));
  const isSeveral = (kind: Kind): boolean => byDomain(holders, kind).size > 1;
  const hasMachines = isSeveral('machine') || !holders.every(isLocal);
  const hasZones = isSeveral('zone') || (hasMachines && holders[0]?.zone !== '');
  const kinds = (['zone', 'machine'] as const).filter((kind) =>
    kind === 'zone' ? hasZones : hasMachines,
  );
  const [leader] = kinds.toReversed().flatMap((kind) => leadersIn(view, kind, leaders, holders));
  return [...kinds.flatMap((kind) => copiesIn(view, kind)), ...(leader ? [leader] : [])];
}

function isLocal({ address, machine }: Member): boolean {
  return machine === '' || LOOPBACK.test(address);
}

/** Servers with the copies of a log. Other problems cover replicas that are missing. */
function copiesOf({ replicas, target }: LogRow): readonly number[] {
  return replicas.length === target.length ? replicas : target;
}

function copiesIn(view: View, kind: Kind): Problem[] {
  const servers = candidates(Array.from(view.members.values()));
  const spreads: Spread[] = [];
  const findings = new Map<Risk, Finding>();
  for (const row of view.logs.values()) {
    const set = copiesOf(row).flatMap((server) => view.members.get(server) ?? []);
    const domains = Array.from(byDomain(set, kind));
    const most = Math.max(...domains.map(([, copies]) => copies.length));
    const risk = riskOf(view, row, set.length, most);
    if (risk === null) continue;
    const none = { domains: new Set<string>(), buckets: 0, isAvoidable: false, copies: 0 };
    const finding = findings.getOrInsert(risk, none);
    for (const [name, copies] of domains) if (copies.length === most) finding.domains.add(name);
    finding.buckets += row.buckets.length;
    finding.copies = Math.max(finding.copies, set.length);
    spreads[set.length] ??= new Spread(servers, set.length);
    finding.isAvoidable ||= most > 1 && crowdingOf(set) > spreads[set.length]!.cost;
  }
  return RISKS.flatMap((risk) => {
    const finding = findings.get(risk);
    if (finding === undefined) return [];
    const { domains, ...facts } = finding;
    const where = { domain: kind, names: namesOf(view, kind, domains) };
    const hasShards = view.parameters.policy === 'shards';
    return { kind: 'copies-in-domain', ...where, ...facts, loss: risk, hasShards };
  });
}

/** `most`: copies in the domain that has the most. */
function riskOf(view: View, row: LogRow, copies: number, most: number): Risk | null {
  const pool = Math.floor((row.buckets[0] ?? 0) / view.parameters.bucketCount);
  const users = Array.from(view.namespaces.values()).filter(
    (one) => one.pool === pool && !one.deleted,
  );
  if (copies === 0 || (pool > 0 && users.length === 0)) return null;
  if (most === copies) return 'all-copies';
  // Causal writes need only one replica.
  const hasFloor = pool === 0 || users.some(({ mode }) => mode !== Mode.Causal);
  if (hasFloor && copies - most < row.floor) return 'writes';
  return most > 1 ? 'several-copies' : null;
}

/** Finds a domain that has all live view leaders and a server, which nothing could take out. */
function leadersIn(
  view: View,
  kind: Kind,
  leaders: readonly FailureDomains[],
  holders: Member[],
): Problem[] {
  // A view leader without a zone is in that of the servers on its machine, if they have only one.
  const places = leaders.map((leader) => {
    const mates = holders.filter(({ machine }) => machine === leader.machine);
    const zones = Array.from(byDomain(mates, 'zone').keys());
    return { ...leader, zone: leader.zone || (zones.length === 1 ? zones[0]! : '') };
  });
  const [name = '', ...others] = byDomain(places, kind).keys();
  const mate = holders.find((holder) => holder[kind] === name);
  if (name === '' || others.length > 0 || mate === undefined) return [];
  const where = { domain: kind, names: namesOf(view, kind, [name]) };
  return [{ kind: 'leaders-in-domain', ...where, leaders: leaders.length, server: mate.ordinal }];
}

function namesOf({ members }: View, kind: Kind, domains: Iterable<string>): string[] {
  const nameOf = kind === 'zone' ? String : machineNames(members.values());
  return Array.from(domains, (name) => nameOf(name)).toSorted();
}

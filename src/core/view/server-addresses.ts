import type { Member, View } from './view.js';

/** Most servers of one text that get an address, so that long lists stay readable. */
const MOST = 8;
const NAME = String.raw`(?:[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|\d+)(?![\w-]|[.:]\d)`;
/** A name, and what an earlier call or the author of the text has added to it. */
const ITEM = String.raw`${NAME}(?: \([^()]*\))?`;
/** Words that show that a number after a comma is a count. */
const COUNTED = '(?! (?:more|of|buckets?|replicas?|records?|s|ms)\\b)';
const LIST = `${ITEM}(?:(?:, | and )(?=${NAME}${COUNTED})${ITEM})*`;
/** Commands stay as they are. */
const COMMAND = /`[^`]*`/g;
/** `server 3`, `servers 1 and 2`, and at the end of a text `servers are down: 1, 2`. */
const MENTIONS = new RegExp(
  String.raw`${COMMAND.source}|\bservers? (?:${LIST}|[a-z ]+: ${LIST}$)`,
  'g',
);
const ITEMS = new RegExp(String.raw`(${NAME})(?: \(([^()]*)\))?`, 'g');

/**
 * Adds its address to the first mention of each server in a text for operators, by number or by id:
 * `server 3 (10.0.0.3:7401) is down`. An address that the text already has is not added again.
 */
export function withAddresses(text: string, members: View['members']): string {
  const words = new Set(
    text
      .replace(COMMAND, '')
      .split(/[\s(),;]+/)
      .map((word) => word.replace(/:$/, '')),
  );
  const named = new Set<Member>();
  const withAddress = (item: string, name: string, note: string | undefined): string => {
    const member =
      members.get(Number(name)) ?? Array.from(members.values()).find(({ id }) => id === name);
    if (member === undefined || named.has(member)) return item;
    named.add(member);
    if (named.size > MOST || words.has(member.address)) return item;
    return `${name} (${note === undefined ? '' : `${note}, `}${member.address})`;
  };
  return text.replace(MENTIONS, (mention) =>
    mention.startsWith('`') ? mention : mention.replace(ITEMS, withAddress),
  );
}

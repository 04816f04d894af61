/**
 * Options of `statSync` and its relatives for a file that may be a pipe or a socket. Without
 * `bigint`, Node.js 26.1 keeps that result in a buffer that `realpathSync` reads, which then stops
 * following links. The next `import` of a package that pnpm has linked fails.
 */
export const STAT_OPTIONS = { bigint: true, throwIfNoEntry: false } as const;

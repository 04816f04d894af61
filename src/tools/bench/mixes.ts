// Mixes of operations with uniformly drawn keys.
import { type Mix, READS, RequestKind, UPDATES, YCSB } from '../../cli/workload/mix.js';

const UNIFORM = { by: 'zipf', exponent: 0 } as const;
export const READ: Mix = { ...READS, about: 'reads', skew: UNIFORM };
export const WRITE: Mix = { ...UPDATES, about: 'writes', skew: UNIFORM };
export const MIXED: Mix = { ...YCSB[0]!, about: 'half reads, half writes', skew: UNIFORM };
export const SCAN: Mix = {
  ...READ,
  about: 'scans of 100 records',
  shares: [[RequestKind.Scan, 1]],
};

export function transactions(keys: number): Mix {
  const about = `transactions of ${keys} writes`;
  return { ...WRITE, about, shares: [[RequestKind.Transaction, 1]], transactionKeys: keys };
}

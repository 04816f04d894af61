// The space of a server's disk, and the part of it that copies must leave to clients (M4).

/** The space of a server's data directory. */
export interface DiskUse {
  /** The records with their history, and garbage that is not collected yet. */
  readonly dataBytes: number;
  /** The write-ahead log, including the part that is kept for watches and for other servers. */
  readonly logBytes: number;
  /** The file that keeps space for deletes and for a start. */
  readonly reserveBytes: number;
  /** Free space of the file system. */
  readonly freeBytes: number;
  /** With less free space, the server refuses writes. */
  readonly minFreeBytes: number;
  /** Equal for servers that share a file system. */
  readonly fileSystem: string;
}

/** Share of its data that a plan leaves free on a disk, for clients and for compactions. */
const FREE_SHARE = 0.1;
/** Space for a shortened log and for running compactions, unless `minFreeBytes` is less. */
const WORK_BYTES = 256 * 2 ** 20;
/** The reserve grows to about this share of `minFreeBytes`. */
const RESERVE_SHARE = 0.75;
/** On a server with little data, the log and the reserve take at most this multiple of it. */
const MOST_OVERHEAD = 6;

function workBytes({ minFreeBytes }: DiskUse): number {
  return Math.min(WORK_BYTES, minFreeBytes);
}

/**
 * True if the server must stop to fetch new copies. That is halfway between the free space that a
 * plan leaves and the one at which writes are refused. The log counts as free, because a server
 * shortens it when space is scarce.
 */
export function isTight(disk: DiskUse): boolean {
  const leftBytes = disk.freeBytes + disk.logBytes - disk.minFreeBytes;
  return leftBytes < (workBytes(disk) + FREE_SHARE * disk.dataBytes) / 2;
}

/** Returns the `dataBytes` at which the servers of one file system would refuse writes. */
export function capacityOf(disks: readonly DiskUse[]): number {
  const free = Math.min(...disks.map((one) => one.freeBytes - one.minFreeBytes));
  return disks.reduce((sum, one) => sum + one.dataBytes + one.logBytes + one.reserveBytes, free);
}

/** Returns the `dataBytes` up to which a plan may fill the servers of one file system. */
export function copyLimitOf(disks: readonly DiskUse[]): number {
  const usable = capacityOf(disks) - Math.max(...disks.map(workBytes)) / 2;
  const overhead = disks.reduce((sum, one) => {
    return sum + workBytes(one) + RESERVE_SHARE * one.minFreeBytes;
  }, 0);
  const grown = 1 + FREE_SHARE;
  return Math.max(0, (usable - overhead) / grown, usable / (grown + MOST_OVERHEAD));
}

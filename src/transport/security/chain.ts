import { X509Certificate } from 'node:crypto';
import type { DetailedPeerCertificate, TLSSocket } from 'node:tls';

/** Most certificates of a chain that are used, because the search tries them in every order. */
const LONGEST = 5;

/** A certificate, followed by certificates of the CAs above it. */
export type Chain = readonly X509Certificate[];

/** Returns the certificates of the other end of a connection; none if it has sent none. */
export function chainOf(socket: TLSSocket): Chain {
  const chain: X509Certificate[] = [];
  let next: Partial<DetailedPeerCertificate> | null | undefined = socket.getPeerCertificate(true);
  while (next?.raw !== undefined && chain.length < LONGEST) {
    chain.push(new X509Certificate(next.raw));
    next = next.issuerCertificate === next ? null : next.issuerCertificate;
  }
  return chain;
}

/**
 * Returns the path from the first certificate to a root in `trusted`, the one that is valid for the
 * longest time; null if there is none. Signatures decide, because CAs may have the same name.
 */
export function pathToRoot([first, ...others]: Chain, trusted: Chain): Chain | null {
  if (first === undefined) return null;
  const search = (one: X509Certificate, left: Chain): Chain | null => {
    if (trusted.includes(one) && isRoot(one)) return [one];
    let best: Chain | null = null;
    for (const issuer of left) {
      if (!(issuer.ca || trusted.includes(issuer)) || !isSignedBy(one, issuer)) continue;
      const above = search(
        issuer,
        left.filter((other) => other !== issuer),
      );
      if (above !== null && (best === null || endOf(above) > endOf(best))) best = above;
    }
    return best === null ? null : [one, ...best];
  };
  const between = others.slice(0, LONGEST - 1).filter((one) => !isRoot(one));
  return search(first, [...trusted, ...between]);
}

/** Returns when the first of the certificates expires, ms since 1970. */
export function endOf(chain: Chain): number {
  return Math.min(...chain.map(({ validTo }) => Date.parse(validTo)));
}

/** Like `endOf`, without the root, which is not in the file of a process's own certificates. */
export function ownEndOf(chain: Chain): number {
  return endOf(chain.filter((one, at) => at === 0 || !isRoot(one)));
}

function isRoot(one: X509Certificate): boolean {
  return isSignedBy(one, one);
}

function isSignedBy(one: X509Certificate, issuer: X509Certificate): boolean {
  return one.checkIssued(issuer) && one.verify(issuer.publicKey);
}

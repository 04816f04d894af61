// The place in the console is the fragment of the URL, such as `#/keys?namespace=carts`.
import { useEffect, useState } from 'preact/hooks';

import type { ClusterReport } from '../protocol.js';

export interface Route {
  readonly page: string;
  readonly query: URLSearchParams;
}

export function linkTo(page: string, query: Readonly<Record<string, string>> = {}): string {
  const given = Object.entries(query).filter(([, value]) => value !== '');
  return `#/${page}${given.length === 0 ? '' : `?${new URLSearchParams(given)}`}`;
}

export function useRoute(): Route {
  const [hash, setHash] = useState(location.hash);
  useEffect(() => {
    const update = (): void => setHash(location.hash);
    addEventListener('hashchange', update);
    update();
    return () => removeEventListener('hashchange', update);
  }, []);
  const [page = '', ...query] = hash.slice('#/'.length).split('?');
  return { page, query: new URLSearchParams(query.join('?')) };
}

/** What each page gets. `reload` reads the cluster again at once. */
export interface PageProps {
  readonly cluster: ClusterReport;
  readonly query: URLSearchParams;
  readonly reload: () => void;
}

import { render } from 'preact';
import { useEffect, useRef } from 'preact/hooks';

import { agoText, count } from '../../runtime/units.js';
import type { CallRefusal, ClusterReport } from '../protocol.js';
import { token, useCall } from './api.js';
import { ClientsPage } from './clients.js';
import { Colors, colorsOf } from './colors.js';
import { KeysPage } from './keys.js';
import { OverviewPage } from './overview.js';
import { Badge, Empty, Refused } from './parts.js';
import { linkTo, useRoute } from './route.js';
import { ServersPage } from './servers.js';

const PAGES = [
  { page: '', title: 'Overview', Content: OverviewPage },
  { page: 'servers', title: 'Servers and data', Content: ServersPage },
  { page: 'keys', title: 'Keys', Content: KeysPage },
  { page: 'clients', title: 'Locks and clients', Content: ClientsPage },
] as const;
const HEALTH = { good: 'Healthy', warning: 'Needs attention', critical: 'Failing' } as const;

function App() {
  const { data: cluster, refusal, reload } = useCall('cluster', {}, 1000);
  const { page, query } = useRoute();
  const { title, Content } = PAGES.find((one) => one.page === page) ?? PAGES[0];
  const main = useRef<HTMLElement>(null);
  const isSignedOut = refusal?.code === 'UNAUTHENTICATED';
  const trouble = refusal === null ? cluster?.health.level : 'critical';
  useEffect(() => {
    const mark = trouble === 'good' || trouble === undefined ? '' : '⚠ ';
    document.title = isSignedOut ? 'Sign in · kvs' : `${mark}${title} · kvs`;
  }, [title, trouble, isSignedOut]);
  if (isSignedOut) return <SignIn refusal={refusal} onToken={reload} />;
  return (
    <>
      <button class="skip" type="button" onClick={() => main.current!.focus()}>
        Skip to the content
      </button>
      <header class="top">
        <Brand />
        <nav aria-label="Pages">
          {PAGES.map((one) => (
            <a href={linkTo(one.page)} aria-current={one.title === title ? 'page' : undefined}>
              {one.title}
            </a>
          ))}
        </nav>
        {cluster && <Account cluster={cluster} isStale={refusal !== null} />}
        {!cluster && refusal && token.get() !== '' && (
          <div class="account">
            <SignOut />
          </div>
        )}
      </header>
      <main ref={main} tabIndex={-1}>
        <h1 class="hidden">{title}</h1>
        <Refused refusal={refusal}>
          {refusal?.code === 'NO_ANSWER' ? (
            <p>
              What you see is out of date. Start the view leader again, or open the console of a
              standby. This page keeps trying.
            </p>
          ) : undefined}
        </Refused>
        {cluster && refusal === null && <LastKnown cluster={cluster} />}
        {cluster === undefined ? (
          refusal === null && <Empty>Loading…</Empty>
        ) : (
          <div key={cluster.clusterId} class={refusal === null ? 'stack' : 'stack stale'}>
            <Colors.Provider value={colorsOf(cluster.servers)}>
              <Content cluster={cluster} query={query} reload={reload} />
            </Colors.Provider>
          </div>
        )}
      </main>
    </>
  );
}

function LastKnown({ cluster: { ageMs, epoch } }: { cluster: ClusterReport }) {
  if (ageMs === null) return null;
  return (
    <section class="waits" aria-label="Last known state">
      <strong>
        Last known state: epoch {count(epoch)}, confirmed {agoText(ageMs)}.
      </strong>{' '}
      No reachable view leader can update it, so the console queries the servers directly.
    </section>
  );
}

function Brand() {
  return (
    <span class="brand">
      <img src="console/icon.svg" alt="" width="22" height="22" />
      kvs
    </span>
  );
}

function Account({ cluster, isStale }: { cluster: ClusterReport; isStale: boolean }) {
  const { level } = cluster.health;
  return (
    <div class="account">
      <span role="status">
        <Badge level={isStale ? 'plain' : level}>{isStale ? 'Not connected' : HEALTH[level]}</Badge>
      </span>
      {cluster.user !== '' && (
        <>
          <span class="muted">{cluster.user}</span>
          <SignOut />
        </>
      )}
    </div>
  );
}

function SignOut() {
  return (
    <button type="button" onClick={signOut}>
      Sign out
    </button>
  );
}

function signOut(): void {
  token.clear();
  location.reload();
}

function SignIn({ refusal, onToken }: { refusal: CallRefusal; onToken: () => void }) {
  const field = useRef<HTMLInputElement>(null);
  useEffect(() => field.current!.focus(), []);
  const submit = (event: Event): void => {
    event.preventDefault();
    token.set(field.current!.value.trim());
    onToken();
  };
  return (
    <main class="sign-in">
      <form class="card" onSubmit={submit}>
        <Brand />
        <h1>Sign in</h1>
        <label>
          Token
          <input ref={field} type="password" required pattern="\s*[!-~]+\s*" autoComplete="off" />
        </label>
        {token.get() !== '' && <Refused refusal={refusal}>{''}</Refused>}
        <button class="primary">Sign in</button>
        <p class="note">
          The console has the permissions of this token, and keeps it until the tab is closed. An
          administrator creates one with <code>kvs-client token create NAME --expires 8h</code>
        </p>
      </form>
    </main>
  );
}

render(<App />, document.getElementById('app')!);

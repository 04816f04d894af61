import { once } from 'node:events';
import { get } from 'node:http';
import { text } from 'node:stream/consumers';

import { expect, test } from '@jest/globals';

import { parseAddress } from '../../src/transport/address.js';
import { HttpListener } from '../../src/transport/http-listener.js';
import { OpenGuard } from '../../src/transport/security/guard.js';
import { undo } from './support.js';

async function pagesAt(address: string) {
  const pages = new HttpListener(new OpenGuard(true), {
    readiness: (seesAll) => ({ obstacles: [], limits: seesAll ? ['secret'] : [] }),
    metrics: () => Promise.resolve('secret'),
  });
  undo.push(() => pages.stop());
  const [, port] = parseAddress(await pages.listen(address), null);
  return async (path: string, host: string) => {
    const request = get({ host: '127.0.0.1', port, path, headers: { host }, agent: false });
    const [response] = await once(request, 'response');
    return [response.statusCode, (await text(response)).includes('secret')];
  };
}

test('a web page whose name resolves to a loopback port reads no metrics and no names', async () => {
  const ask = await pagesAt('127.0.0.1:0');
  for (const host of ['other.example', 'localhost.example:80', '127.0.0.1.example']) {
    expect(await ask('/metrics', host)).toEqual([403, false]);
    expect(await ask('/readyz', host)).toEqual([200, false]);
    expect(await ask('/livez', host)).toEqual([200, false]);
  }
  for (const host of ['LocalHost:7480', '127.0.0.1', '[::1]:7480']) {
    expect(await ask('/metrics', host)).toEqual([200, true]);
    expect(await ask('/readyz', host)).toEqual([200, true]);
  }
});

test('a port that --insecure has opened is scraped under any name', async () => {
  const ask = await pagesAt('0.0.0.0:0');
  expect(await ask('/metrics', 'kvs-1.internal:7481')).toEqual([200, true]);
});

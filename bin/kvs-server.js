#!/usr/bin/env node
// Reads of a slow disk need many threads. The size of libuv's pool is fixed at its first use, and
// loading an ES module uses it. So this file is CommonJS, and comes too late after a preloaded one.
const options = [...process.execArgv, process.env.NODE_OPTIONS].join(' ');
if (!/--(import|(experimental-)?loader)\b/.test(options)) process.env.UV_THREADPOOL_SIZE ||= '24';

void require('./launch.js')('server');

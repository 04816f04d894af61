#!/usr/bin/env node
import('./launch.mjs').then(({ launch }) => launch('kvs-client', 'client-main.js'));

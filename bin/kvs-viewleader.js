#!/usr/bin/env node
import('./launch.mjs').then(({ launch }) => launch('kvs-viewleader', 'viewleader-main.js'));

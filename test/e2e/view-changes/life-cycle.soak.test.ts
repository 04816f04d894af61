import { test } from '@jest/globals';

import { checkWay, FURTHER_WAYS } from './life-cycle.js';

test.each([...FURTHER_WAYS])('nothing waits for a server that $name', checkWay, 240_000);

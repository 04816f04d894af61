import * as client from '@kvsdb/client';

import scenario from './scenario.cjs';

console.log(await scenario(client));

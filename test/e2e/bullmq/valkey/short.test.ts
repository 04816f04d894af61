import { compareWithValkey } from './compare.js';

compareWithValkey(30, 300_000);

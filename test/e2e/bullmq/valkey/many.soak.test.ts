import { compareWithValkey } from './compare.js';

compareWithValkey(2000, 3_000_000);

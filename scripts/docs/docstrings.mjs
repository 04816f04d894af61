// Fails if a public declaration has no docstring, or no section in the API reference.
import { convert, exitOnWarning } from './reference.mjs';

const { app } = await convert();
exitOnWarning(app);

const { existsSync } = require('node:fs');
const { join } = require('node:path');

/**
 * Sources import each other as `./name.js`, which is what tsc leaves in dist. Jest caches the
 * results of a resolver, but not those of `moduleNameMapper`.
 */
module.exports = (name, options) => {
  const source = /^\..*\.js$/.test(name) && join(options.basedir, name.replace(/js$/, 'ts'));
  return source && existsSync(source) ? source : options.defaultResolver(name, options);
};

// Live configuration: an object that follows the keys under `config/`.

/**
 * Resolves to the settings once the stored ones are read. They then change with their keys, also
 * across failures of servers. A setting that is deleted or is no positive number has its default.
 */
export async function liveConfig(kvs, defaults) {
  const config = { ...defaults };
  const watch = await kvs.text('config/').watch({}, { snapshot: true });
  await new Promise((resolve) => {
    // An error that ends the watch also ends the process, which must not run with old settings.
    void (async () => {
      for await (const { changes, token } of watch) {
        for (const { key, value } of changes) {
          if (Object.hasOwn(defaults, key)) config[key] = value > 0 ? Number(value) : defaults[key];
        }
        // The first token follows the stored keys.
        if (token !== '') resolve();
      }
    })();
  });
  return config;
}

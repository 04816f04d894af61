const scenario = require('../scenario.cjs');

jest.setTimeout(120_000);

describe.each([{}, { legacyFakeTimers: true }])('fake timers with %j', (options) => {
  test.each(['before', 'after'])('%s the import', async (when) => {
    jest.resetModules();
    if (when === 'before') jest.useFakeTimers(options);
    const client = require('@kvsdb/client');
    jest.useFakeTimers(options);
    await scenario(client);
    jest.useRealTimers();
    await scenario(client);
  });
});

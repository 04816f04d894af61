export default {
  test: { include: ['keyv-suite.mjs'], testTimeout: 120_000, hookTimeout: 120_000 },
};

export { type TestCluster, testCluster, type TestClusterOptions } from './test-cluster.js';

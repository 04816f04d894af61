void require('./scenario.cjs')(require('@kvsdb/client')).then(console.log);

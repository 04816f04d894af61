// Answers of ordered namespaces that the code written by hand leaves to the generated code.
import { Buffer } from 'node:buffer';

import { expect, test } from '@jest/globals';

import { readAnswer } from '../../src/wire/ordered-codec.js';
import { ProtobufReader } from '../../src/wire/protobuf-reader.js';

test.each([
  ['a negative number', '40ffffffffffffffffff01'],
  ['a number of fixed size', '41ffffffffffffffff'],
  ['a number of fixed size that ends the message', '45ffffffff'],
])('an unknown field of a version with %s is no failure', (_, field) => {
  const version = Buffer.from(`0a0161${field}`, 'hex');
  const answer = Buffer.from([26, version.length + 2, 10, version.length, ...version]);
  expect(readAnswer(new ProtobufReader(answer))).toBeNull();
});

import { Buffer } from 'node:buffer';

import { type DescMessage, fromJson, type JsonValue, toBinary } from '@bufbuild/protobuf';
import { type ParsedElementInfo, Tokenizer, TokenParser } from '@streamparser/json';

import { STATUS } from '../../../transport/grpc/call-error.js';

/** Limits of one request, which bound the time of its conversion. */
export const JSON_LIMITS = { bytes: 8 * 1024 * 1024, tokens: 65_536, depth: 128 } as const;
/** Memory of a token that has become part of an object. */
const TOKEN_BYTES = 32;
/** No integer of 64 bits needs more characters. */
const INTEGER_LENGTH = 32;

/** Keeps numbers as text that a double cannot hold, because clients send lease ids as numbers. */
class ExactTokenizer extends Tokenizer {
  protected override parseNumber(text: string): number {
    const number = Number(text);
    return Number.isSafeInteger(number) ? number : (text as unknown as number);
  }
}

/** Turns the body of a request, one JSON object after the other, into protobuf messages. */
export class JsonReader {
  // Without buffers, each escape and each digit would be kept as a string of its own.
  private readonly tokenizer = new ExactTokenizer({ stringBufferSize: 512, numberBufferSize: 64 });
  private readonly parser = new TokenParser({ separator: '' });
  private messages: Buffer[] = [];
  /** Size of the request that is being read. */
  private bytes = 0;
  private tokens = 0;
  /** The tokenizer keeps its last string, so the largest request stays counted. */
  private largestBytes = 0;
  /** True after the only request of a method that takes no stream. etcd ignores what follows. */
  isDone = false;

  constructor(
    private readonly schema: DescMessage,
    private readonly isStream: boolean,
    /** Names of the fields with integers of 64 bits. */
    private readonly integers: ReadonlySet<unknown>,
  ) {
    this.tokenizer.onToken = (token) => {
      if (this.isDone) return;
      this.tokens += 1;
      this.parser.write(token);
    };
    this.parser.onValue = (value) => this.onValue(value);
  }

  /** Memory of the request that is being read. */
  get heldBytes(): number {
    return this.largestBytes + this.tokens * TOKEN_BYTES;
  }

  /**
   * Returns the messages that end in a small part of the body. Throws an error with a gRPC status
   * as `code` for a request that is too large, and without one for an invalid request.
   */
  read(part: Buffer): Buffer[] {
    this.bytes += part.length;
    this.largestBytes = Math.max(this.largestBytes, this.bytes);
    if (this.bytes > JSON_LIMITS.bytes) throw tooLarge(`${JSON_LIMITS.bytes} bytes`);
    try {
      this.tokenizer.write(part);
    } catch (error) {
      if (!this.isDone) throw error;
    }
    if (this.tokens > JSON_LIMITS.tokens) throw tooLarge(`${JSON_LIMITS.tokens} tokens`);
    const { messages } = this;
    this.messages = [];
    return messages;
  }

  /** Returns what the end of the body completes: an empty body is a request without fields. */
  end(): Buffer[] {
    if (this.isDone) return [];
    this.tokenizer.end();
    this.parser.end();
    return this.isStream ? [] : [Buffer.alloc(0)];
  }

  private onValue({ value, key, parent, stack }: ParsedElementInfo): void {
    if (stack.length > JSON_LIMITS.depth) throw tooLarge(`${JSON_LIMITS.depth} levels`);
    if (typeof value === 'string' && value.length > INTEGER_LENGTH && this.integers.has(key)) {
      // The conversion of millions of digits would take seconds.
      Object.assign(parent!, { [key!]: `${value.slice(0, INTEGER_LENGTH)}…` });
    }
    if (stack.length > 0) return;
    const message = fromJson(this.schema, value as JsonValue, { ignoreUnknownFields: true });
    const { buffer, byteOffset, length } = toBinary(this.schema, message);
    this.messages.push(Buffer.from(buffer, byteOffset, length));
    this.bytes = 0;
    this.tokens = 0;
    this.isDone = !this.isStream;
  }
}

function tooLarge(limit: string): Error {
  return Object.assign(new Error(`it has more than ${limit}`), { code: STATUS.RESOURCE_EXHAUSTED });
}

// The types of services and their handlers. They have the shapes of grpc-js, as does `wire/gen`.
import type { Buffer } from 'node:buffer';
import type { EventEmitter } from 'node:events';

/** The status with which a call fails. */
export interface ServiceError {
  /** One of `STATUS`. */
  readonly code: number;
  readonly details: string;
  /** Further fields, such as `CODE_FIELD`. The values must be printable ASCII. */
  readonly trailers?: Record<string, string>;
}

export interface MethodDefinition<Request = unknown, Response = unknown> {
  readonly path: string;
  readonly requestStream: boolean;
  readonly responseStream: boolean;
  requestSerialize(this: void, request: Request): Buffer;
  requestDeserialize(this: void, bytes: Buffer): Request;
  responseSerialize(this: void, response: Response): Buffer;
  responseDeserialize(this: void, bytes: Buffer): Response;
}

export type ServiceDefinition = Readonly<Record<string, MethodDefinition>>;

/** What a handler uses of a `UnaryCall`. */
export interface ServerCall<Request> {
  readonly request: Request;
  readonly cancelled: boolean;
  getDeadline(): Date | number;
}

/** What a handler uses of a `StreamCall`. */
export interface ServerStream<Request, Response> extends ServerCall<Request>, EventEmitter {
  write(response: Response, written?: () => void): boolean;
  end(): void;
  pause(): void;
  resume(): void;
}

/** Finishes a call with an error or with its answer. */
export type Done<Response> = (error: Partial<ServiceError> | null, response?: Response) => void;

export type UnaryHandler<Request, Response> = (
  call: ServerCall<Request>,
  done: Done<Response>,
) => void;

/** The handlers of a service, by method name. */
export type Handlers<Service> = {
  [Name in keyof Service]: Service[Name] extends MethodDefinition<infer Request, infer Response>
    ? Service[Name]['responseStream'] extends true
      ? (call: ServerStream<Request, Response>) => void
      : UnaryHandler<Request, Response>
    : never;
};

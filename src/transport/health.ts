import {
  type HealthCheckRequest,
  type HealthCheckResponse,
  HealthCheckResponse_ServingStatus as Serving,
  HealthService,
} from '../wire/gen/grpc/health/v1/health.js';
import type { ServiceHost } from './methods.js';
import { STATUS } from './grpc/call-error.js';
import type { Handlers, ServerStream } from './grpc/handlers.js';

type Watcher = ServerStream<HealthCheckRequest, HealthCheckResponse>;

/** The standard health service, for every service of one process. */
export class Health {
  private isServing = (): boolean => false;
  /** The status that was last sent to the watchers. */
  private told = false;
  private readonly watchers = new Map<Watcher, string>();

  /** `services`: full names, in addition to '' for the process as a whole. */
  constructor(private readonly services: readonly string[]) {}

  setServing(serving: boolean): void {
    this.follow(() => serving);
  }

  /** Calls `isServing` for each answer from now on, until `setServing`. */
  follow(isServing: () => boolean): void {
    this.isServing = isServing;
    this.tell();
  }

  /** Informs the watchers if the status has changed. Call it at intervals after `follow`. */
  tell(): void {
    const serving = this.isServing();
    if (serving === this.told) return;
    this.told = serving;
    for (const [watcher, service] of this.watchers) watcher.write(this.response(service));
  }

  addTo(server: ServiceHost): void {
    const handlers: Handlers<typeof HealthService> = {
      check: (call, done) => {
        const { service } = call.request;
        if (this.knows(service)) done(null, this.response(service));
        else done({ code: STATUS.NOT_FOUND, details: `there is no service ${service} here` });
      },
      watch: (call: Watcher) => {
        const { service } = call.request;
        this.watchers.set(call, service);
        const forget = (): void => void this.watchers.delete(call);
        call.on('cancelled', forget);
        call.on('close', forget);
        call.on('error', forget);
        call.write(this.response(service));
      },
      list: (_call, done) => {
        const names = ['', ...this.services];
        done(null, {
          statuses: Object.fromEntries(names.map((name) => [name, this.response(name)])),
        });
      },
    };
    server.addService(HealthService, handlers);
  }

  private knows(service: string): boolean {
    return service === '' || this.services.includes(service);
  }

  private response(service: string): HealthCheckResponse {
    if (!this.knows(service)) return { status: Serving.SERVICE_UNKNOWN };
    return { status: this.isServing() ? Serving.SERVING : Serving.NOT_SERVING };
  }
}

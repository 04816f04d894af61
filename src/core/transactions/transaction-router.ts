import type { LogHostWith } from '../replication/replication-context.js';
import type { BucketId, LogId } from '../common/ids.js';
import type {
  Decide,
  DecideAck,
  DecisionQuery,
  GroupProbe,
  Vote,
  VoteProgress,
  VoteRequest,
} from '../protocol/messages.js';
import type { Commits } from '../protocol/server-context.js';
import type { Primary } from '../replication/primary.js';
import type { Coordinator } from './coordinator.js';
import type { Participant } from './participant.js';
import type { ServedLog } from './served-log.js';
import { logOf } from '../view/log-layout.js';

export type CommitMessage =
  VoteRequest | VoteProgress | Vote | Decide | DecideAck | DecisionQuery | GroupProbe;

/** A log with its coordinator and its participant. */
interface TransactionLog extends ServedLog {
  readonly participant: Participant;
  readonly coordinator: Coordinator;
}

/** Delivers two-phase commit messages to their log, if this server is its primary. */
export class TransactionRouter implements Commits {
  private readonly due = new Set<{ flush(): void }>();
  private groups = 0;

  constructor(
    private readonly host: LogHostWith<'running'>,
    private readonly primaryOf: (log: LogId) => Primary<TransactionLog> | null | undefined,
    /**
     * A name that is unique to this process. It is the prefix of the names of the two-phase commits
     * that it coordinates.
     */
    private readonly name: string,
  ) {}

  newName(): string {
    return `${this.name}-${++this.groups}`;
  }

  flushLater(queues: { flush(): void }): void {
    this.due.add(queues);
  }

  get isDue(): boolean {
    return this.due.size > 0;
  }

  /** Starts the two-phase commits for the transactions that arrived in this batch of inputs. */
  flush(): void {
    for (const queues of this.due) queues.flush();
    this.due.clear();
  }

  /** Passes the message to its log's coordinator or participant. Throws DamagedBucket. */
  deliver(message: CommitMessage): void {
    switch (message.type) {
      case 'voteRequest':
        this.partnerOf(message.bucket)?.participant.onVoteRequest(message);
        break;
      case 'voteProgress':
        this.partnerOf(message.coordinatorBucket)?.coordinator.onProgress(message);
        break;
      case 'vote':
        this.partnerOf(message.coordinatorBucket)?.coordinator.onVote(message);
        break;
      case 'decide':
        // A decision is delivered even to a log that is closed for a split or merge, because the
        // coordinator's log cannot close until this participant confirms the decision.
        this.primaryFor(message.bucket)?.serving.participant.onDecide(message);
        break;
      case 'groupProbe':
        this.primaryFor(message.bucket)?.serving.participant.onProbe(message);
        break;
      case 'decideAck':
        this.partnerOf(message.coordinatorBucket)?.coordinator.onConfirmed(message);
        break;
      case 'decisionQuery':
        this.partnerOf(message.coordinatorBucket)?.coordinator.onQuery(message);
        break;
    }
  }

  /**
   * Returns the log that has the bucket; undefined if this server is not its primary, or it has
   * ended for a split or merge.
   */
  private partnerOf(bucket: BucketId): TransactionLog | undefined {
    const primary = this.primaryFor(bucket);
    return primary && !primary.state.ended ? primary.serving : undefined;
  }

  private primaryFor(bucket: BucketId): Primary<TransactionLog> | null | undefined {
    return this.primaryOf(logOf(bucket, this.host.running));
  }
}

import { CoordError } from '../errors'
import { onAbort, sleep, within } from '../signals'
import { discovery } from './api'
import { type Answer, Identity } from './cluster'
import type { Failures } from './failures'
import type { Remote } from './remote'

/** How often a client asks for the node list. It may have no stream. */
const LIST_INTERVAL_MS = 30_000
const SURVEY_MS = 6000

type Failed = { endpoint: string; error: unknown }[]

/** Asks several endpoints at once: for the cluster, for a restored one, and for the node list. */
export class Surveys {
  private identifying: Promise<Failed> | undefined
  private seeksRestore = false
  /** Aborted when there may be untested addresses. An earlier client may have left some. */
  private listChange = new AbortController()

  constructor(private readonly remote: Remote) {
    remote.onNewList = () => this.listChanged()
    remote.onWrongCluster = () => this.lookForRestore()
    if (!remote.settings.onlyEndpoints) void this.followNodes()
    this.listChanged()
  }

  private listChanged(): void {
    this.listChange.abort()
  }

  /**
   * Waits until the client knows its cluster, or the signal is aborted. A survey outlasts its
   * caller, because a node that hangs may make it longer than any caller waits.
   */
  async identify(failures: Failures, signal: AbortSignal): Promise<void> {
    const { cluster } = this.remote
    while (!cluster.known && !signal.aborted) {
      const survey = (this.identifying ??= this.adopt().finally(
        () => (this.identifying = undefined),
      ))
      await within(2 * SURVEY_MS, survey, signal)
      if (cluster.known || signal.aborted) return
      for (const { endpoint, error } of await survey) {
        const { refusal } = failures.add(endpoint, error)
        if (refusal) throw refusal
      }
      await sleep(500, signal)
    }
  }

  private lookForRestore(): void {
    if (this.seeksRestore) return
    this.seeksRestore = true
    const { remote } = this
    void this.survey(remote.endpoints(true), true).then(({ answers }) => {
      const before = remote.cluster.identity
      remote.cluster.followRestore(remote.clock.now(), answers)
      if (remote.cluster.identity !== before) {
        const fields = { from: before.toString(), to: remote.cluster.identity.toString() }
        remote.log('warn', 'moving to a restored cluster', fields)
      }
      setTimeout(() => (this.seeksRestore = false), 1000)
    })
  }

  private async adopt(): Promise<Failed> {
    const { remote } = this
    const { answers, failed } = await this.survey(remote.settings.endpoints, true)
    for (const { endpoint, header } of remote.cluster.choose(answers).reverse()) {
      try {
        if (remote.cluster.accept(endpoint, header)) this.listChanged()
        remote.preferred = endpoint
      } catch {
        // The node lacks the UID that another has shown. Calls will find out why.
      }
    }
    remote.cluster.known ||= answers.length > 0
    return failed
  }

  /** The answers are in the order of their arrival. It never rejects. */
  private async survey(
    endpoints: string[],
    anyCluster: boolean,
  ): Promise<{ answers: Answer[]; failed: Failed }> {
    const answers: Answer[] = []
    const failed: Failed = []
    const enough = new AbortController()
    const options = { anyCluster, signal: enough.signal, timeoutMs: SURVEY_MS }
    let timer: NodeJS.Timeout | undefined
    const ask = async (endpoint: string): Promise<void> => {
      try {
        const { header } = await this.remote.ask(endpoint, discovery.ListNodes, {}, options)
        if (!header?.clusterId) {
          throw new CoordError('UNAVAILABLE', 'the node has not joined a cluster yet')
        }
        answers.push({ endpoint, header, seen: Identity.of(header) })
        timer ??= setTimeout(() => enough.abort(), 500)
      } catch (error) {
        if (error instanceof CoordError) failed.push({ endpoint, error })
      }
    }
    await Promise.all(endpoints.map(ask))
    clearTimeout(timer)
    return { answers, failed }
  }

  /** Tests new addresses, and keeps the list current. */
  private async followNodes(): Promise<void> {
    const { remote } = this
    const findsLeader = async (endpoints: string[]): Promise<boolean> =>
      (await this.survey(endpoints, false)).answers.some(({ header }) => header.leader)
    onAbort(remote.closed, () => this.listChanged())
    for (let pause = LIST_INTERVAL_MS; ;) {
      await sleep(pause * (1 + Math.random() / 4), this.listChange.signal)
      if (remote.closed.aborted) return
      pause = this.listChange.signal.aborted ? 250 : Math.min(2 * pause, LIST_INTERVAL_MS)
      this.listChange = new AbortController()
      if (remote.cluster.known) {
        await findsLeader(remote.cluster.nodes.untested())
        if (pause === LIST_INTERVAL_MS && !(await findsLeader([remote.first()]))) {
          await findsLeader(remote.endpoints(true))
        }
      }
      remote.connections.retireAllBut(remote.endpoints(true))
    }
  }
}

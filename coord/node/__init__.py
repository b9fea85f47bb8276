"""One node: what it hears, what it proposes, what it answers.

A service's heartbeat takes this way, and every step of it is in this room or named here:

    stream -> server.members -> batch.Gathering -> (to the leader) -> batch.Pool -> engine -> fsync
           -> peers -> commit -> core.machine.apply -> events -> coordinator -> ack on the stream

`replica` holds all of it without a socket, a thread or a clock: inputs are methods, time is asked
of a port, and what is to be sent or answered comes back as lists. One step is always receive, step,
make durable, send, apply, answer: nothing leaves before what it says is on disk. `leader` is what
only a leader does. `coordinator` puts the replica into an event loop and is what the servers talk
to (through `port`).
"""

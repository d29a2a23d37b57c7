// Command bench measures what Skep promises, prints a table and writes it to bench/results as
// JSON. It needs root and the programs of `make build`; Docker Engine 29 is built for the
// comparison. docs/benchmarks.md shows the headline figures; -headlines and -table print those and
// all rows of a file of results.
//
// Figures depend on the machine and its load. So parts that compare run both sides alternately and
// give ratios, and the last column has the spread. Differences below a tenth mean nothing on a
// machine that has other work. The last two rows say how much the machine's own speed changed: the same
// computation and the same reads of memory are timed before and after each part.
//
// The parts, as -only names them:
//
//   - start: one node of Skep and one of Docker Engine, each a swarm of its own. Each in turn starts a
//     service of 60 replicas of an image that is there, until the API counts 60 running tasks, and removes
//     it, until no container is left. Each begins when the machine is idle, and has its own part of the disk.
//     What does not outlive a reboot is in memory, as below /run. -against
//     adds the programs of another version. For comparison, containerd's own client starts as many containers by
//     containerd and its own shim, and crun does so alone: with a network namespace and a link each, but no swarm.
//   - leader: three managers. The leader's daemon is killed, or its node cut off, and a service updated through
//     another manager until that is accepted. With 20 rounds the 99th percentile is the longest.
//   - worker: one manager, two workers, a service of four. A worker is killed with its containers, until
//     four tasks run elsewhere.
//   - scale: a manager as a process of its own, and simulated nodes that hold sessions over mutual TLS and
//     report each task as running. Services of 2,000 replicas are created one after the other. Each swarm gets
//     the same tasks, 30 for each node of the largest. Placements are counted from the first request to the last task assigned in the raft log.
//     At the end the nodes send heartbeats without a pause, which tells the least that one costs.
//   - idle: all processes of a swarm of one that runs nothing, after 22 s, for 30 s. A node with tasks has a shim
//     besides, of about 23 MB for up to 48 tasks. -against adds the programs of another version. It compares the
//     processor time that starts take, as what is linked in but not used costs that and memory, and the first tasks
//     of managers that were idle.
//   - network: two nodes' data planes in network namespaces, without containers. Each round measures each
//     way once: a stream for 150 ms, single bytes and their answers, connections with one answer each. A
//     way is given as its ratio to its plain way in the same round: two namespaces joined by links, two
//     with nothing but a VXLAN device, or a host and a client.
//   - connections: new connections alone, over the ways that -ways names and their plain ways. All take turns of 10 ms on
//     one processor, so the ratios are those of processor time, and repeat within 2 %. A bare router and a bare entry
//     node, which has one rule of NAT, show the least that a third machine between client and task costs; the last way
//     also has its server in a container.
//   - encryption: the same with a clear and an encrypted network, published ports through both, and two
//     programs that speak through userspace WireGuard with nothing of Skep between them.
//   - policies: a network with 1,000 services, each with rules, is closed between two nodes and open between two others:
//     new connections from a task to one on its node, and to one on the other, per second and, as in connections, by
//     processor time. Then the same without the fast path.
//   - netchange, endpoints, fanout: a task that is taken out of load balancing, or put back, on a node that
//     knows 100 or 5,000 endpoints; 10,000 endpoints at once; one change at 50 nodes in one process.
//   - fanleader: the same 50 nodes with a session each at the manager of scale, from the write until the
//     leader has every node's report that its kernel matches.
//   - unlock, seal: a manager of a locked swarm from its key to its first answer; the raft log sealed and in
//     the clear, alternately, and sealing as a part of what a write of 32 clients takes.
//   - ca: certificates as fast as 64 nodes renew them, and a new root certificate for all nodes.
//   - reads: one client, and 32, inspect a config through the leader and through a follower. A read waits for
//     one message there and back between managers, by which a majority confirms the leader.
//
// `make soak` measures everyday faults, and the tests print what encryption by the kernel costs
// (TestESPThroughput in TestGuestKernel's machine). Commit, fan-out, apply and placement have Go
// benchmarks in their packages.
package main

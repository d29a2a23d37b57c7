// Command bench measures Skep's performance, prints a table and writes it to bench/results as JSON. It needs root and
// the programs from `make build`, and builds Docker Engine 29 for comparison. docs/benchmarks.md shows the headline
// figures; -headlines and -table print those, or all rows, from a result file.
//
// Figures depend on the host and its load. Parts that compare therefore run both sides alternately and report ratios,
// with the spread in the last column. On a busy host, differences below 10 % are noise. The last two rows show how much
// the host's own speed varied: a fixed computation and fixed memory reads are timed before and after each part.
//
// The parts, as -only names them:
//
//   - start: one Skep node and one Docker Engine, each a single-node swarm. Each in turn starts a service with 60
//     replicas of a local image, until the API counts 60 running tasks, and removes it, until no container is left.
//     Each begins when the host is idle and has its own region of the disk. Volatile state is on a tmpfs, as below
//     /run. -against adds another version of Skep. As a baseline, crun alone starts as many containers, each with a
//     network namespace and a link. containerd's own client and shim, and Skep on a tmpfs, show the floors.
//     -engines adds Skep with user namespaces.
//   - everyday: the docker client runs each operation that -operations selects on Skep and Docker Engine, in a rotating
//     order. The result is the median of Docker's time over Skep's. Import, load, pull and cp move 85 MB of programs and source
//     files, which are new to the engine in every round; the registry is on loopback. Logs reads 500,000 lines and
//     service logs 100,000. A build copies 400 files and runs one command. A floor is the ratio that an engine would
//     reach if it took no longer than tar, or than a server that answers from memory. -against adds another version.
//   - dns: a task on an overlay network asks for its service's address, on Skep and on Docker Engine in turns of half
//     a second. The client keeps 16 queries in flight on one socket, or sends one at a time from a new socket.
//   - health: eight tasks have a health check that runs a shell, on each engine in turn. The CPU time of 200 checks
//     includes the daemon, containerd, the shims, the OCI runtime and the shell.
//   - leader: three managers. The leader's daemon is killed, or its node disconnected, and a service is updated through
//     another manager until the update is accepted. With 20 rounds, the 99th percentile is the maximum.
//     -against adds a swarm of another version, and alternates the rounds.
//   - worker: one manager, two workers and a service with four replicas. The time from killing a worker with its
//     containers until four tasks run elsewhere.
//   - scale: a manager in its own process, and simulated nodes that hold sessions over mutual TLS and report each task
//     as running. Services of 2,000 replicas are created sequentially. Every swarm gets the same number of tasks: 30 for
//     each node of the largest. Placements are timed from the first request to the last assignment in the raft log. At
//     the end, the nodes send heartbeats without a pause, which gives the minimum cost of one. The manager runs a leader's
//     controllers, but no agent. With -against, the program bench in that directory is the manager of another run.
//   - idle: all processes of an idle single-node swarm, beside Docker Engine's, measured for 30 s after 22 s. Own memory
//     is anonymous memory; PSS adds a process's share of the pages of files. A node with tasks also has a shim of about
//     23 MB per 48 tasks. -against adds another version, and compares the CPU time of startup, which grows with unused
//     linked code as memory does, and the start of the first tasks on an idle manager.
//   - network: the data planes of two nodes in network namespaces, without containers. Each round measures each path
//     once: a stream for 150 ms, round trips of single bytes, and connections with one reply each. A path is reported as
//     the ratio to its baseline in the same round: two namespaces joined by a veth pair, two with only a VXLAN device,
//     or a host and a client. The floor of traffic between two hosts is plain VXLAN between containers behind bridges.
//   - connections: only new connections, over the paths that -ways selects and their baselines. All take turns of 10 ms
//     on one CPU, so the ratios compare CPU time and are reproducible within 2 %. A bare router, and a bare entry node
//     with one NAT rule, show the minimum cost of a third host between client and task. The floor of a published port
//     is that entry node with its server in a container. The bare routing mesh adds the namespace and the bridge that
//     Skep's entry node has, and connection tracking in the container.
//   - encryption: the same with an unencrypted and an encrypted network, with published ports through both, and with
//     two programs that use userspace WireGuard without Skep.
//   - policies: a network of 1,000 services, each with rules, is closed between two nodes and open between two others.
//     It measures new connections from a task to a local and to a remote one, per second and by CPU time, and then the
//     same without the fast path.
//   - netchange, endpoints, fanout: removing a task from load balancing, or adding it back, on a node with 100 or 5,000
//     endpoints; 10,000 endpoints at once; one change on 50 nodes in one process.
//   - fanleader: the same 50 nodes, each with a session at the scale manager. The time from the write until every node
//     has reported to the leader that its kernel is programmed.
//   - unlock, seal: the time from unlocking a manager to its first response; the raft log with and without encryption,
//     and the share of encryption in the write latency of 32 clients.
//   - ca: the rate at which 64 nodes renew certificates, and the duration of a root rotation.
//   - distribution: three managers, eight workers and a registry, whose links carry 100 Mbit/s each way. A new image of
//     300 MB in three layers, in the registry or loaded on the leader, is started on one worker, and another on all.
//     Meanwhile a config is created every 50 ms. The workers keep their data in memory, in place of disks of their own.
//     The floors of that write's latency are those beside a plain TCP stream from the leader, and beside busy processes.
//   - release: examples/shop on three nodes of Skep and three of Docker Engine. The manager has a new image of web, with a
//     changed layer of 20 MB. The time from `skep deploy`, or from `docker push` followed by `docker stack deploy`, until
//     both replicas run it and are healthy. Its floor is the time in which a replica waits for its health check.
//   - commands: a user runs commands on a stack of ten services, over TLS through a proxy with a round-trip time of
//     100 ms and 20 Mbit/s. The proxy counts the round trips that follow each other, after the handshakes of the first
//     connection. -against adds another version.
//   - webapp: over the same link, a release of examples/webapp that changes one source file, on three nodes. It runs
//     `skep deploy`, or `docker build` on the laptop's own engine, `docker push` and `docker stack deploy`. Docker's API
//     and its registry have no TLS, and it does not wait for the migration. The release is delivered when the swarm
//     has updated its first service, and complete when both replicas are healthy. Its floor is as for release.
//   - reads: 1 and 32 clients inspect a config through the leader and through a follower. A read waits for one round
//     trip between managers, in which a majority confirms the leader.
//
// `make soak` measures everyday faults, and TestESPThroughput, run by TestGuestKernel, prints the cost of kernel
// encryption. Commit, fan-out, apply and placement have Go benchmarks in their packages.
package main

// Package releases holds the model-based test of rollouts. It applies random sequences of users' commands, good and bad
// releases and faults to a leader's real write path and controllers, with simulated nodes and time. Its oracle sees only
// what the API returns. A second model deploys and rolls back a whole stack, through the real CLI, API and deployer.
//
// The package has no code outside its tests. Whole nodes, with raft and agents, are left to package sim.
package releases

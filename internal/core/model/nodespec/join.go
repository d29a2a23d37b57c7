package nodespec

// StayUnreachableHeader on POST /swarm/join lets a manager that the leader cannot reach stay in the swarm. It is a worker
// until it is reachable.
const StayUnreachableHeader = "Skep-Stay-Unreachable"

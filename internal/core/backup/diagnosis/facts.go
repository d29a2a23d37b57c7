package diagnosis

import "time"

// Facts describes a node, as read from its data root.
type Facts struct {
	Dir string `json:"dir"`
	// Running is set if a daemon is using the directory.
	Running bool `json:"running"`
	// InSwarm is set if the node is in a swarm. Otherwise the fields that describe its membership are empty.
	InSwarm   bool   `json:"in_swarm"`
	NodeID    string `json:"node_id,omitempty"`
	ClusterID string `json:"cluster_id,omitempty"`
	// Manager is set if the certificate has the manager role.
	Manager bool `json:"manager"`
	// Addr is the node's advertised address.
	Addr string `json:"addr,omitempty"`
	// NotAfter is when the node's certificate expires.
	NotAfter time.Time `json:"certificate_expires,omitzero"`
	// Locked is set if the key file is encrypted, and Opened if the given unlock key decrypts it.
	Locked     bool   `json:"locked"`
	Opened     bool   `json:"opened"`
	KEKVersion uint64 `json:"kek_version,omitempty"`
	// Log is the manager's raft log, or nil if there is none.
	Log *Log `json:"log,omitempty"`
	// Damage lists what could not be read, and why.
	Damage []string `json:"damage,omitempty"`
}

// Log is the raft log of a manager.
type Log struct {
	RaftID string `json:"raft_id"`
	// Term, Commit and Last are the log's current term, commit index and last index.
	Term   uint64 `json:"term"`
	Commit uint64 `json:"commit"`
	Last   uint64 `json:"last"`
	// The newest snapshot; zero without one.
	SnapshotIndex uint64    `json:"snapshot_index,omitempty"`
	SnapshotTerm  uint64    `json:"snapshot_term,omitempty"`
	SnapshotTime  time.Time `json:"snapshot_time,omitzero"`
	// Rotating is set while the log is being re-encrypted with a new key.
	Rotating bool `json:"rotating,omitempty"`
	// Voters is the number of voting managers. If the log cannot be opened, it comes from the newest
	// snapshot, whose voters are readable without a key.
	Voters int `json:"voters,omitempty"`
	// Acknowledged is an index up to which the manager has acknowledged entries to its peers. Lost is set
	// if the log was found to end before it, and Aside is where the log was then moved.
	Acknowledged uint64 `json:"acknowledged,omitempty"`
	Lost         bool   `json:"lost,omitempty"`
	Aside        string `json:"aside,omitempty"`
	// Members and Objects are set only if the log can be opened. Objects counts the objects in the
	// newest snapshot, by kind.
	Members []Member       `json:"members,omitempty"`
	Objects map[string]int `json:"objects,omitempty"`
}

// Member is one manager.
type Member struct {
	RaftID   string `json:"raft_id"`
	NodeID   string `json:"node_id"`
	Hostname string `json:"hostname,omitempty"`
	Addr     string `json:"addr"`
	// Votes is false for a member that has just joined and is not yet a voter.
	Votes bool `json:"votes"`
}

// Managers returns the last known number of managers in the swarm, or 0 if it is unknown.
func (l *Log) Managers() int {
	if n := len(l.Members); n > 0 {
		return n
	}
	return l.Voters
}

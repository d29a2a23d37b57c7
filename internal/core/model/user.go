package model

// UserKind is the kind of the resources that hold the swarm's users. Each is named KIND/USER.
const UserKind = "skep.user"

// UserAuthorityKind is the kind, and the name, of the resource that holds the certificate authority of
// the users.
const UserAuthorityKind = "skep.user-authority"

package model

// FollowKind is the kind of the resources that hold the last check of the tag that a service follows.
const FollowKind = "skep.follow"

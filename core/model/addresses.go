package model

// SubnetsLabel is the engine label that lists the IPv4 subnets which a node has addresses in or routes to, separated by
// commas. New networks avoid them.
const SubnetsLabel = "skep.subnets"

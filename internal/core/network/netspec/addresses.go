package netspec

// PublishAddressLabel is the service label that binds published ports to addresses of the nodes. core/network/ports
// reads it.
const PublishAddressLabel = "skep.publish.address"

// AddressesLabel is the engine label that lists a node's IPv4 addresses, separated by commas. A node with too many
// addresses omits it.
const AddressesLabel = "skep.addresses"

// SubnetsLabel is the engine label that lists the IPv4 subnets which a node has addresses in or routes to, separated by
// commas. New networks avoid them.
const SubnetsLabel = "skep.subnets"

package hosts

import "github.com/skep-dev/skep/e2e/harness"

// A profile imitates one kind of server, after its provider's documentation. In its scripts, $N is 11 for the first
// server, 12 for the second, and so on. Its addresses are prefixes for that number.
type profile struct {
	// network runs on the provider's router, and server on each server. Their eth0 is on its br0, and their eth1 on its br1.
	network, server string
	// user logs in over SSH at the address login.
	user, login string
	// advertised is the address that Skep should choose, for this reason.
	advertised, reason string
	// firewall is set if the server's own firewall blocks the swarm.
	firewall bool
}

func profiles() map[string]profile {
	return map[string]profile{
		"DigitalOcean": {
			network: harness.PublicNetwork, server: harness.Droplet + ufw, firewall: true,
			user: "root", login: "203.0.113.", advertised: "10.114.0.", reason: "it is on a private network",
		},
		"Hetzner": {
			network: hetznerNetwork, server: hetznerServer,
			user: "root", login: "203.0.113.", advertised: "10.0.0.", reason: "it is on a private network",
		},
		"AWS": {
			network: awsNetwork + oneToOneNAT, server: awsInstance + sudoUser,
			user: "cloud", login: "203.0.113.", advertised: "172.31.0.", reason: "it is this host's only address",
		},
		"Oracle": {
			network: oracleNetwork + oneToOneNAT, server: oracleInstance + sudoUser + rejectRules, firewall: true,
			user: "cloud", login: "203.0.113.", advertised: "10.0.0.", reason: "it is this host's only address",
		},
		"Home": {
			network: homeRouter, server: homeServer,
			user: "root", login: "192.168.1.", advertised: "192.168.1.", reason: "it has the default route",
		},
	}
}

const ufw = `
ufw logging off
ufw limit ssh
ufw --force enable`

// hetznerNetwork routes all traffic, also within the private network, whose MTU is 1450.
// Source: docs.hetzner.com/cloud/networks/technical-concepts/architecture, and the same page below /networking.
const hetznerNetwork = `
ip addr add 172.31.1.1/32 dev br0
ip route add 203.0.113.0/24 dev br0
ip addr add 10.0.0.1/16 dev br1
ip link set br1 mtu 1450`

const hetznerServer = `
ip addr add 203.0.113.$N/32 dev eth0
ip route add 172.31.1.1 dev eth0
ip route add default via 172.31.1.1
ip link set eth1 mtu 1450
ip addr add 10.0.0.$N/32 dev eth1
ip route add 10.0.0.1 dev eth1
ip route add 10.0.0.0/16 via 10.0.0.1`

// oneToOneNAT gives a public address to each server in the network whose addresses begin with $NET. Its link to the
// Internet has an MTU of 1500.
const oneToOneNAT = `
for N in 11 12 13; do
	iptables -t nat -A PREROUTING -d 203.0.113.$N -j DNAT --to-destination $NET.$N
	iptables -t nat -A POSTROUTING -s $NET.$N -o wan -j SNAT --to-source 203.0.113.$N
done`

// awsNetwork is a subnet of the default VPC, with jumbo frames.
// Sources: default-vpc-components in the VPC user guide and network_mtu in the EC2 user guide, at docs.aws.amazon.com.
const awsNetwork = `
NET=172.31.0
ip addr add $NET.1/20 dev br0`

const awsInstance = `
ip link set eth0 mtu 9001
ip addr add 172.31.0.$N/20 dev eth0
ip route add default via 172.31.0.1`

// oracleNetwork is a typical subnet, which is also the first of the default pool for overlay networks.
// Source of the MTU: ateam-oracle.com/handling-udp-fragmented-packet-in-oci.
const oracleNetwork = `
NET=10.0.0
ip addr add $NET.1/24 dev br0
ip link set br0 mtu 9000`

const oracleInstance = `
ip link set eth0 mtu 9000
ip addr add 10.0.0.$N/24 dev eth0
ip route add default via 10.0.0.1`

// sudoUser takes the place of root, as cloud-init arranges it.
const sudoUser = `
useradd --create-home --password '*' --shell /bin/bash cloud
install -D -o cloud /root/.ssh/authorized_keys /home/cloud/.ssh/authorized_keys
echo 'cloud ALL=(ALL) NOPASSWD:ALL' >/etc/sudoers.d/cloud
sed -i 's/^/command="echo Please login as the user cloud.; exit 142" /' /root/.ssh/authorized_keys`

// rejectRules admit only SSH and replies, as Oracle's Ubuntu images do. Those use the match state, not conntrack.
// Sources: blogs.oracle.com/developers/post/enabling-network-traffic-to-ubuntu-images-in-oracle-cloud-infrastructure,
// and for the matches cflee.com/posts/oci-first-look-2.
const rejectRules = `
iptables -A INPUT -m state --state RELATED,ESTABLISHED -j ACCEPT
iptables -A INPUT -p icmp -j ACCEPT
iptables -A INPUT -i lo -j ACCEPT
iptables -A INPUT -p udp --sport 123 -j ACCEPT
iptables -A INPUT -p tcp -m state --state NEW --dport 22 -j ACCEPT
iptables -A INPUT -j REJECT --reject-with icmp-host-prohibited
iptables -A FORWARD -j REJECT --reject-with icmp-host-prohibited`

// homeRouter masquerades the servers. The laptop reaches them directly, as it would at home.
const homeRouter = `
ip addr add 192.168.1.1/24 dev br0
iptables -t nat -A POSTROUTING -o wan -j MASQUERADE`

// homeServer has the interface of a VPN, which carries no traffic.
const homeServer = `
ip addr add 192.168.1.$N/24 dev eth0
ip route add default via 192.168.1.1
ip tuntap add tailscale0 mode tun
ip link set tailscale0 mtu 1280 up
ip addr add 100.101.102.$N/32 dev tailscale0`

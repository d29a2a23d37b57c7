package upgrade

import "github.com/skep-dev/skep/e2e/testimage"

// fixtureFunctions can be used by all scripts of a fixture.
const fixtureFunctions = `
# create_on NODE SERVICE VOLUME FLAG… starts a service on a node, although no constraint keeps it there.
create_on() {
	docker service create --quiet --no-resolve-image --update-monitor 100ms --name "$2" --mount "source=$3,target=/data" \
		--constraint "node.hostname==$1" --entrypoint sh "${@:4}" ` + testimage.V1 + ` -c "echo $2 >/data/rows; exec busybox sleep 9999"
	docker service update --quiet --no-resolve-image --constraint-rm "node.hostname==$1" "$2"
}
`

// fixtureSteps fill the swarm of a fixture. Each runs if the release has its feature level. No service may have a public
// HTTPS route: the tests start managers on the fixtures, which would order its certificate.
var fixtureSteps = []struct {
	since  int
	script string
}{
	{1, `
		skep deploy --name shop --resolve-image never --wait shop.yaml
		skep token create --role worker --ttl 1h --uses 1 >/dev/null`},
	// The raft log gets a snapshot.
	{1, `
		docker swarm update --snapshot-interval 10
		docker node update --label-add zone=a w1
		docker swarm update --snapshot-interval 10000`},
	// The volume files has two copies, and the node of ledger will be removed.
	{1, `
		create_on w1 db data --label skep.stay=true
		create_on w1 site files
		create_on m1 admin files
		create_on w2 ledger entries --label skep.stay=true`},
	{4, `
		skep user add anna --role operator --stack shop >/dev/null
		skep policy set no-low-ports 443 --except proxy
		skep limit set shop --tasks 9`},
	{7, `skep team add blog --tasks 5`},
	{8, `skep https enable --trusted-proxy 192.0.2.1`},
	{9, `skep notify add ops https://hooks.invalid/ops --format slack`},
	// The task of queue ignores SIGTERM, so the move holds its slot for an hour.
	{10, `
		skep volume target add nas "$TARGET" -o recovery.key >/dev/null
		docker service update --quiet --no-resolve-image --label-add skep.backup=@yearly db
		skep volume backup data
		create_on w1 queue jobs --label skep.stay=true --stop-grace-period 1h
		skep volume move jobs --to m1 --detach`},
	{18, `
		skep env set wiki GREETING=hello
		skep git add wiki $REPOSITORY`},
}

// fixtureChoices has the settings that the user of a release has chosen. The others keep the release's defaults.
var fixtureChoices = map[string]string{
	"0.25.0": `
		skep volume protect off
		skep https enable --on-errors report --trusted-header all`,
	"1.1.0": `
		skep volume protect off
		skep disk auto-prune off
		skep https enable --on-errors ignore --trusted-header x-forwarded-host
		skep git hold wiki --off
		skep git set wiki --on-failure stop --protect=false
		skep notify set ops --deployments=false`,
	"1.2.0": `
		skep nodes defaults --release 1.1 --yes
		skep git hold wiki --off`,
}

// lastFixtureStep removes the lost node w2, waits until the leader has reacted, and backs up the state.
const lastFixtureStep = `
docker node rm --force w2
sleep 15
skep backup keygen -o backup.key
skep backup create -r "$(grep -o 'age1[a-z0-9]*' backup.key)" -o state.backup`

const shopStack = `
services:
  web:
    image: IMAGE
    command: [serve]
    ports: ["8080:80"]
    networks: [back]
    secrets: [password]
    configs: [site]
    deploy: {update_config: {monitor: 100ms}, placement: {constraints: [node.hostname==w1]}}
  migrate:
    image: IMAGE
    command: [exit, "0"]
    networks: [back]
    deploy: {mode: replicated-job, placement: {constraints: [node.hostname==w1]}}
networks: {back: {}}
secrets: {password: {file: ./password}}
configs: {site: {file: ./site.conf}}
`

const wikiStack = `
services:
  web:
    image: IMAGE
    command: [serve]
    environment: [GREETING]
    deploy: {update_config: {monitor: 100ms}, placement: {constraints: [node.hostname==w1]}}
`

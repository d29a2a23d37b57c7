// Package httpsadmin implements skepv1.HTTPSServer: the settings of the HTTPS router, requests for certificates, and
// the maintenance of stacks. It has no state of its own and contacts no authority; control/certificates and
// control/dispatcher act on the records that it writes.
package httpsadmin

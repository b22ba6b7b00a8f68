// Package azure keeps objects in a container of Azure Blob Storage, as block blobs.
package azure

// Options say how to reach the service. The first credentials that are set count:
// ConnectionString, AccountKey, ClientSecret, UserAssignedID; else those of the
// environment, the pod or the machine.
type Options struct {
	// ConnectionString names the account and its address, too.
	ConnectionString        string
	AccountName, AccountKey string
	// EndpointSuffix follows the account in the host's name; empty for the public cloud.
	EndpointSuffix                   string
	TenantID, ClientID, ClientSecret string
	UserAssignedID                   string
}

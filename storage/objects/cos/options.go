// Package cos keeps objects in Tencent Cloud Object Storage.
package cos

// Options say how to reach the service.
type Options struct {
	// With the bucket's name these make its address.
	Region, AppID string
	// Endpoint is the address of one bucket, instead of these and of a name.
	Endpoint            string
	SecretID, SecretKey string
}

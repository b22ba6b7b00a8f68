// Package cos stores objects in Tencent Cloud Object Storage. Other programs may import it, to use with package objects.
package cos

// Options configures the connection to COS.
type Options struct {
	// Region and AppID, together with the bucket name, determine the bucket's URL.
	Region, AppID string
	// Endpoint is the bucket's full URL. It replaces Region, AppID and the bucket name.
	Endpoint            string
	SecretID, SecretKey string
}

package config

import (
	"cmp"
	"errors"
	"strings"

	"github.com/skerrydb/skerry/storage/objects"
)

// S3 holds the settings of the S3 backend. Other backends ignore them.
type S3 struct {
	Endpoint, Bucket, Region string
	Insecure, ForcePathStyle bool
	SkipVerify               bool
	Lookup, Signature        string
	AccessKeyID              string
	SecretAccessKey          string
	CredentialsFile          string
	Encryption               objects.S3Encryption
}

// Cloud holds the settings of a bucket in a cloud service other than S3.
type Cloud[C objects.Connector] struct {
	Bucket     string
	SkipVerify bool
	Service    C
}

func (c Cloud[C]) options() *objects.RemoteOptions {
	return &objects.RemoteOptions{Connector: c.Service, Bucket: c.Bucket, InsecureSkipVerify: c.SkipVerify}
}

// virtualHostedStyle is Pyroscope's name for objects.S3LookupVirtualHost.
const virtualHostedStyle = "virtual-hosted-style"

const skipVerifyDoc = "skip certificate verification, which allows man-in-the-middle attacks"

func (s S3) options() *objects.S3Options {
	lookup := objects.S3Lookup(s.Lookup)
	if s.ForcePathStyle {
		lookup = objects.S3LookupPath
	} else if s.Lookup == virtualHostedStyle {
		lookup = objects.S3LookupVirtualHost
	}
	s.Encryption.Type = strings.ToUpper(s.Encryption.Type)
	return &objects.S3Options{
		Endpoint: s.Endpoint, Bucket: s.Bucket, Region: s.Region, Insecure: s.Insecure, Lookup: lookup,
		AccessKeyID: s.AccessKeyID, SecretAccessKey: s.SecretAccessKey, CredentialsFile: s.CredentialsFile,
		InsecureSkipVerify: s.SkipVerify, SignatureV2: s.Signature == "v2", Encryption: s.Encryption,
	}
}

func plain(name, unit, doc string, v *string) setting {
	return setting{name, unit, doc, (*text)(v), nil}
}

func concealed(name, doc string, v *string) setting {
	return setting{name, "SECRET", doc, (*secret)(v), notHidden(*v)}
}

func (o *Objects) s3Settings() settings {
	s3 := &o.S3
	return settings{
		{"storage.s3.endpoint", "HOST", "host of S3, or HOST:PORT, such as s3.eu-central-1.amazonaws.com",
			(*text)(&s3.Endpoint), o.neededBy(BackendS3, s3.Endpoint, hostOnly)},
		{"storage.s3.bucket-name", "NAME", "bucket in S3",
			(*text)(&s3.Bucket), o.neededBy(BackendS3, s3.Bucket, nil)},
		{"storage.s3.region", "NAME", "region of the bucket; if empty, it is looked up in S3, which needs the permission s3:GetBucketLocation",
			(*text)(&s3.Region), nil},
		{"storage.s3.access-key-id", "ID", "access key; if empty, credentials are taken from -storage.s3.credentials-file, " +
			"the environment (AWS_ACCESS_KEY_ID …), ~/.aws/credentials, or the machine's role",
			(*text)(&s3.AccessKeyID), together(s3.AccessKeyID, s3.SecretAccessKey, "storage.s3.secret-access-key")},
		{"storage.s3.secret-access-key", "SECRET",
			"secret key; flags are visible to other users, so set it in the config file, as ${NAME}",
			(*secret)(&s3.SecretAccessKey), cmp.Or(notHidden(s3.SecretAccessKey), together(s3.SecretAccessKey, s3.AccessKeyID, "storage.s3.access-key-id"))},
		{"storage.s3.credentials-file", "FILE", "AWS credentials file, profile default; reloaded on change",
			(*text)(&s3.CredentialsFile), nil},
		{"storage.s3.insecure", "BOOL", "use HTTP instead of HTTPS",
			(*toggle)(&s3.Insecure), nil},
		{"storage.s3.bucket-lookup-type", "NAME",
			"how requests address the bucket: path-style, virtual-hosted-style (in the host name; also spelt virtual-hosted) or auto",
			oneOf(&s3.Lookup, string(objects.S3LookupAuto), string(objects.S3LookupPath), string(objects.S3LookupVirtualHost), virtualHostedStyle), nil},
		{"storage.s3.force-path-style", "BOOL", "the same as -storage.s3.bucket-lookup-type path-style",
			(*toggle)(&s3.ForcePathStyle), nil},
		{"storage.s3.http.insecure-skip-verify", "BOOL", skipVerifyDoc, (*toggle)(&s3.SkipVerify), nil},
		{"storage.s3.signature-version", "NAME", "how requests are signed: v4, or v2 for old services; v2 needs -storage.s3.access-key-id",
			oneOf(&s3.Signature, "v4", "v2"), nil},
		{"storage.s3.sse.type", "NAME", "server-side encryption: SSE-S3 or SSE-KMS; empty uses the bucket's default",
			(*text)(&s3.Encryption.Type), optional(s3.Encryption.Type, encryptionType)},
		plain("storage.s3.sse.kms-key-id", "ID", "key for SSE-KMS; empty for the one that AWS manages", &s3.Encryption.KMSKeyID),
		plain("storage.s3.sse.kms-encryption-context", "JSON", "encryption context for SSE-KMS: an object of strings", &s3.Encryption.KMSContext),
	}
}

func encryptionType(v string) error {
	if !strings.EqualFold(v, "SSE-S3") && !strings.EqualFold(v, "SSE-KMS") {
		return errors.New("want SSE-S3 or SSE-KMS")
	}
	return nil
}

func (o *Objects) gcsSettings() settings {
	gcs := &o.GCS
	return settings{
		{"storage.gcs.bucket-name", "NAME", "bucket in Google Cloud Storage", (*text)(&gcs.Bucket), o.neededBy(BackendGCS, gcs.Bucket, nil)},
		concealed("storage.gcs.service-account", "content of a key file, not its path; "+
			"if empty, credentials are taken from GOOGLE_APPLICATION_CREDENTIALS, gcloud's login, or the identity of the pod or machine",
			&gcs.Service.ServiceAccount),
		plain("storage.gcs.endpoint", "URL", "address of the service, such as a private endpoint; empty for Google's public one", &gcs.Service.Endpoint),
		{"storage.gcs.http.insecure-skip-verify", "BOOL", skipVerifyDoc, (*toggle)(&gcs.SkipVerify), nil},
	}
}

func (o *Objects) azureSettings() settings {
	azure := &o.Azure.Service
	return settings{
		{"storage.azure.container-name", "NAME", "container in Azure Blob Storage", (*text)(&o.Azure.Bucket), o.neededBy(BackendAzure, o.Azure.Bucket, nil)},
		plain("storage.azure.account-name", "NAME", "storage account that has the container", &azure.AccountName),
		plain("storage.azure.endpoint-suffix", "HOST", "part of the host name after the account name; empty means blob.core.windows.net",
			&azure.EndpointSuffix),
		concealed("storage.azure.connection-string",
			"connection string with the account, the address, and a key or shared access signature; overrides the separate settings", &azure.ConnectionString),
		concealed("storage.azure.account-key", "key of the account; if empty, Skerry logs in as an application, "+
			"or with the identity of the pod or machine", &azure.AccountKey),
		plain("storage.azure.az-tenant-id", "ID", "Entra tenant of an application to log in as", &azure.TenantID),
		plain("storage.azure.client-id", "ID", "application's client ID", &azure.ClientID),
		concealed("storage.azure.client-secret", "application's client secret", &azure.ClientSecret),
		plain("storage.azure.user-assigned-id", "ID", "client ID of one of the machine's managed identities; leave it empty with workload identity",
			&azure.UserAssignedID),
	}
}

func (o *Objects) swiftSettings() settings {
	swift := &o.Swift.Service
	return settings{
		{"storage.swift.container-name", "NAME", "container in OpenStack Swift", (*text)(&o.Swift.Bucket), o.neededBy(BackendSwift, o.Swift.Bucket, nil)},
		{"storage.swift.auth-url", "URL", "authentication URL, such as https://keystone.example.com/v3", (*text)(&swift.AuthURL),
			o.neededBy(BackendSwift, swift.AuthURL, nil)},
		{"storage.swift.auth-version", "N", "version of the authentication API, 1 to 3; 0 detects it from the URL", (*number)(&swift.AuthVersion),
			between(swift.AuthVersion, 0, 3)},
		plain("storage.swift.username", "NAME", "user name", &swift.Username),
		plain("storage.swift.user-id", "ID", "user ID", &swift.UserID),
		concealed("storage.swift.password", "password or key of the user", &swift.Password),
		plain("storage.swift.domain-name", "NAME", "name of the user's domain", &swift.DomainName),
		plain("storage.swift.domain-id", "ID", "ID of the user's domain", &swift.DomainID),
		plain("storage.swift.user-domain-name", "NAME", "alias of -storage.swift.domain-name, used only if no domain name or ID is set", &swift.UserDomainName),
		plain("storage.swift.user-domain-id", "ID", "alias of -storage.swift.domain-id, used only if no domain name or ID is set", &swift.UserDomainID),
		plain("storage.swift.project-name", "NAME", "project that has the container", &swift.ProjectName),
		plain("storage.swift.project-id", "ID", "ID of the project that has the container", &swift.ProjectID),
		plain("storage.swift.project-domain-name", "NAME", "domain of the project; empty for the user's", &swift.ProjectDomainName),
		plain("storage.swift.project-domain-id", "ID", "ID of the project's domain", &swift.ProjectDomainID),
		plain("storage.swift.region-name", "NAME", "region of the store; empty uses the first region in the login response", &swift.Region),
	}
}

func (o *Objects) cosSettings() settings {
	cos := &o.COS.Service
	return settings{
		{"storage.cos.bucket", "NAME", "bucket in Tencent's COS, without the app ID", (*text)(&o.COS.Bucket), o.meantFor(BackendCOS, o.COS.Bucket)},
		plain("storage.cos.app-id", "ID", "app ID: the number at the end of the bucket's full name", &cos.AppID),
		plain("storage.cos.region", "NAME", "region of the bucket, such as ap-singapore", &cos.Region),
		{"storage.cos.endpoint", "URL", "address of the bucket, instead of its name, app ID and region", (*text)(&cos.Endpoint),
			o.meantFor(BackendCOS, cos.Endpoint)},
		plain("storage.cos.secret-id", "ID", "access key", &cos.SecretID),
		concealed("storage.cos.secret-key", "secret of the access key", &cos.SecretKey),
		{"storage.cos.http.insecure-skip-verify", "BOOL", skipVerifyDoc, (*toggle)(&o.COS.SkipVerify), nil},
	}
}

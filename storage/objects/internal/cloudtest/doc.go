// Package cloudtest has the tests that the packages gcs, azure, swift and cos share. One mock plays all four services.
package cloudtest

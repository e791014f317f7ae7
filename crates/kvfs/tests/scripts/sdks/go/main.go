// This program uses a bucket with the AWS SDK for Go. It runs all cases, even after a failure.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"reflect"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go"
)

var (
	ctx = context.Background()
	// The bucket of the manual's recipes.
	bucket = aws.String("app")
)

func main() {
	client := must(connect())
	cases := []struct {
		name string
		run  func(*s3.Client)
	}{
		{"reads objects and ranges", readsObjectsAndRanges},
		{"lists pages and deletes a batch", listsAndDeletes},
		{"presigns an upload", presigns},
		{"transfers an object in parts", transfersInParts},
		{"gets one response to simultaneous completions", repeatsCompletions},
		{"reads a composite checksum", readsCompositeChecksum},
		{"keeps the checksum algorithm when it encrypts in place", keepsChecksumInCopy},
		{"removes SSE-C with a copy in place", removesEncryption},
		{"cannot reach the policy of another account's bucket", keepsPolicyToOwner},
	}
	code := 0
	for _, c := range cases {
		if failure := attempt(c.run, client); failure != nil {
			fmt.Printf("FAILED: Go %s: %v\n", c.name, failure)
			code = 1
		} else {
			fmt.Printf("ok: Go %s\n", c.name)
		}
	}
	os.Exit(code)
}

func connect() (*s3.Client, error) {
	cfg, err := config.LoadDefaultConfig(ctx)
	if err != nil {
		return nil, err
	}
	client := s3.NewFromConfig(cfg, func(o *s3.Options) { o.UsePathStyle = true })
	return client, nil
}

// signedBy returns a client with the access key in the variables NAME_KEY and NAME_SECRET.
func signedBy(client *s3.Client, name string) *s3.Client {
	key := credentials.NewStaticCredentialsProvider(os.Getenv(name+"_KEY"), os.Getenv(name+"_SECRET"), "")
	return s3.New(client.Options(), func(o *s3.Options) { o.Credentials = key })
}

// attempt runs a case, and returns the value with which it panics.
func attempt(run func(*s3.Client), client *s3.Client) (failure any) {
	defer func() { failure = recover() }()
	run(client)
	return nil
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func equal[T any](expected, actual T) {
	if !reflect.DeepEqual(expected, actual) {
		panic(fmt.Sprintf("expected %.200s, got %.200s", fmt.Sprint(expected), fmt.Sprint(actual)))
	}
}

// refusal returns the error code of a call that must fail.
func refusal[T any](_ T, err error) string {
	var refused smithy.APIError
	if !errors.As(err, &refused) {
		panic(fmt.Sprintf("expected an error of S3, got %v", err))
	}
	return refused.ErrorCode()
}

apiVersion: v2
name: kvfs
description: An S3-compatible object store that heals itself
type: application
version: 0.10.0
appVersion: 0.10.0

#!/bin/bash
# OpenTofu creates a bucket with its settings. A second plan must be empty.
set -euo pipefail
export CHECKPOINT_DISABLE=1
cat > main.tf << END
terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws" }
  }
}
provider "aws" {
  s3_use_path_style           = true
  skip_credentials_validation = true
  skip_metadata_api_check     = true
  skip_requesting_account_id  = true
  endpoints {
    s3        = "$AWS_ENDPOINT_URL"
    s3control = "$AWS_ENDPOINT_URL"
    iam       = "$AWS_ENDPOINT_URL"
    sts       = "$AWS_ENDPOINT_URL"
  }
}
resource "aws_s3_bucket" "site" {
  bucket        = "site"
  force_destroy = true
  tags          = { team = "web" }
}
resource "aws_s3_bucket_versioning" "site" {
  bucket = aws_s3_bucket.site.id
  versioning_configuration { status = "Enabled" }
}
resource "aws_s3_bucket_lifecycle_configuration" "site" {
  bucket = aws_s3_bucket.site.id
  rule {
    id     = "tmp"
    status = "Enabled"
    filter { prefix = "tmp/" }
    expiration { days = 7 }
  }
  rule {
    id     = "all"
    status = "Enabled"
    filter {}
    noncurrent_version_expiration { noncurrent_days = 30 }
    abort_incomplete_multipart_upload { days_after_initiation = 2 }
  }
}
resource "aws_s3_bucket_cors_configuration" "site" {
  bucket = aws_s3_bucket.site.id
  cors_rule {
    allowed_headers = ["Content-Type"]
    allowed_methods = ["GET", "PUT"]
    allowed_origins = ["https://app.example.org"]
    expose_headers  = ["ETag"]
    max_age_seconds = 600
  }
}
resource "aws_s3_bucket_policy" "site" {
  bucket = aws_s3_bucket.site.id
  policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Principal = "*", Action = "s3:GetObject", Resource = "\${aws_s3_bucket.site.arn}/*" }]
  })
}
resource "aws_s3_object" "page" {
  bucket  = aws_s3_bucket_versioning.site.bucket
  key     = "index.html"
  content = "hello"
  tags    = { kind = "page" }
}
END

quietly() { tofu "$@" -no-color -input=false > tofu.log 2>&1 || { cat tofu.log >&2; exit 1; }; }
quietly init -plugin-dir="$TOFU_PLUGINS"
quietly apply -auto-approve
test "$(curl -sf "$AWS_ENDPOINT_URL/site/index.html")" = hello
quietly plan -detailed-exitcode
quietly destroy -auto-approve
echo "created a bucket with five settings; the second plan was empty"

#!/bin/bash
# OpenTofu creates users, groups, roles and policies, changes them, and destroys them. Each second plan must be empty.
# An argument names an environment from conda-forge with OpenTofu and the AWS provider.
set -euo pipefail
if [ $# -gt 0 ]; then
  PATH="$1/bin:$PATH"
  TOFU_PLUGINS="$1/plugins"
fi
export CHECKPOINT_DISABLE=1
cat > main.tf << END
terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws" }
  }
}
provider "aws" {
  s3_use_path_style       = true
  skip_metadata_api_check = true
  endpoints {
    s3  = "$AWS_ENDPOINT_URL"
    iam = "$AWS_ENDPOINT_URL"
    sts = "$AWS_ENDPOINT_URL"
  }
}
variable "bucket" { default = "logs" }
data "aws_iam_policy_document" "write" {
  statement {
    actions   = ["s3:PutObject"]
    resources = ["arn:aws:s3:::\${var.bucket}/&{aws:username}/*"]
  }
}
resource "aws_iam_user" "ci" {
  name          = "ci"
  path          = "/robots/"
  tags          = { bucket = var.bucket }
  force_destroy = true
}
resource "aws_iam_access_key" "ci" { user = aws_iam_user.ci.name }
resource "aws_iam_user_policy" "ci" {
  user   = aws_iam_user.ci.name
  policy = data.aws_iam_policy_document.write.json
}
resource "aws_iam_group" "staff" { name = "staff" }
resource "aws_iam_user_group_membership" "ci" {
  user   = aws_iam_user.ci.name
  groups = [aws_iam_group.staff.name]
}
resource "aws_iam_policy" "write" {
  name        = "write"
  description = "Writes below the user's name"
  policy      = data.aws_iam_policy_document.write.json
  tags        = { bucket = var.bucket }
}
resource "aws_iam_group_policy_attachment" "staff" {
  group      = aws_iam_group.staff.name
  policy_arn = aws_iam_policy.write.arn
}
resource "aws_iam_openid_connect_provider" "company" {
  url             = "https://id.invalid"
  client_id_list  = ["kvfs"]
  thumbprint_list = ["0000000000000000000000000000000000000000"]
}
resource "aws_iam_role" "reader" {
  name        = "reader"
  description = "Reads \${var.bucket}"
  assume_role_policy = jsonencode({
    Version = "2012-10-17"
    Statement = [
      { Effect = "Allow", Action = "sts:AssumeRole", Principal = { AWS = aws_iam_user.ci.arn } },
      {
        Effect    = "Allow", Action = "sts:AssumeRoleWithWebIdentity"
        Principal = { Federated = aws_iam_openid_connect_provider.company.arn }
        Condition = { StringEquals = { "id.invalid:sub" = var.bucket } }
      },
    ]
  })
}
resource "aws_iam_instance_profile" "reader" {
  name = "reader"
  role = aws_iam_role.reader.name
  tags = { bucket = var.bucket }
}
resource "aws_iam_role_policy" "reader" {
  role   = aws_iam_role.reader.name
  policy = data.aws_iam_policy_document.write.json
}
resource "aws_iam_role_policy_attachment" "reader" {
  role       = aws_iam_role.reader.name
  policy_arn = "arn:aws:iam::aws:policy/AmazonS3ReadOnlyAccess"
}
END

quietly() { tofu "$@" -no-color -input=false > tofu.log 2>&1 || { cat tofu.log >&2; exit 1; }; }
quietly init -plugin-dir="$TOFU_PLUGINS"
for bucket in logs other; do
  quietly apply -auto-approve -var "bucket=$bucket"
  quietly plan -detailed-exitcode -var "bucket=$bucket"
  "$KVFS" user check ci s3:PutObject "$bucket/ci/a" > /dev/null
done
# OpenTofu does not know this key, and must remove it with its user.
"$KVFS" user key ci > /dev/null
quietly destroy -auto-approve
test "$("$KVFS" user list --output json)" = "[]"
echo "created, changed and destroyed 12 resources of IAM; each second plan was empty"

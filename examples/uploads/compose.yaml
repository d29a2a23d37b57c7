# An application that keeps its uploads in an S3 bucket, and so runs on any server. See README.md.
name: uploads

services:
  web:
    build: .
    environment:
      S3_ENDPOINT: ${S3_ENDPOINT:?}
      S3_BUCKET: ${S3_BUCKET:?}
      AWS_ACCESS_KEY_ID: ${KEY_ID:?}
      AWS_SECRET_ACCESS_KEY: ${KEY_SECRET:?}
    deploy:
      replicas: 2
      labels:
        skep.https: uploads.localhost=8000
        skep.secret.env: AWS_SECRET_ACCESS_KEY

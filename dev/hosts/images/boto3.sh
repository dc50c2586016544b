# Debian 13 with the AWS SDK for Python. The ordinary fleet mounts the SDK into its containers.
packages=(python3-boto3)

apiVersion: v2
name: quorate
description: A consistent, replicated, sharded key-value database
type: application
version: 0.1.0
kubeVersion: ">=1.30.0-0"
home: https://github.com/quorate-db/quorate

apiVersion: v2
name: meter
version: 1.0.0

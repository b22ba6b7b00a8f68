apiVersion: 1
providers:
- {name: skerry, folder: Skerry, type: file, options: {path: /etc/skerry-dashboards}}

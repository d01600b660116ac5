apiVersion: v2
name: waybill
description: Delivers export files to business partners, and keeps a truthful record of each
type: application
version: 0.8.0
appVersion: "0.8.0"

/** As much of the vendored library as the console uses. */
declare const Idiomorph: {
  morph(
    old: Element,
    next: Element,
    options: { callbacks: { beforeAttributeUpdated(name: string): boolean; beforeNodeMorphed(old: Node): boolean } },
  ): void;
};
